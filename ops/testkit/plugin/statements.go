package main

import (
	"bytes"
	"fmt"
	"log"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	dbplugin "github.com/hashicorp/vault/sdk/database/dbplugin/v5"
)

// runStatements interprets a role's statements as faults, and as probes of the sandbox.
func runStatements(statements dbplugin.Statements, secret string) error {
	for _, statement := range statements.Commands {
		if err := runStatement(statement, secret); err != nil {
			return err
		}
	}
	return nil
}

func runStatement(statement, secret string) (err error) {
	verb, argument, _ := strings.Cut(os.ExpandEnv(statement), " ")
	switch verb {
	case "crash":
		panic(secret)
	case "hang":
		select {}
	case "allocate":
		block := bytes.Repeat([]byte{1}, 272<<20)
		time.Sleep(time.Hour)
		runtime.KeepAlive(block)
	case "reserve":
		// As the stacks of many threads do.
		for count := 0; count < 300 && err == nil; count++ {
			_, err = syscall.Mmap(-1, 0, 8<<20, syscall.PROT_WRITE, syscall.MAP_PRIVATE|syscall.MAP_ANON)
		}
	case "script":
		if err = os.WriteFile(argument, []byte("#!/bin/sh\n"), 0o700); err == nil {
			err = exec.Command(argument).Run()
		}
	case "keep":
		err = keep(argument)
	case "helper":
		err = exec.Command("/proc/self/exe", "helper", argument).Run()
	case "print":
		text := strings.Repeat(secret+"\n", 100_000)
		log.Print(text)
		_, err = fmt.Print(text)
	case "log":
		log.Print("logged ", argument)
		fmt.Println("printed", argument)
	case "read":
		var file *os.File
		if file, err = os.Open(argument); err == nil {
			err = file.Close()
		}
	case "write":
		err = os.WriteFile(argument, nil, 0o600)
	case "chmod":
		err = os.Chmod(argument, 0o777)
	case "signal":
		pid, _ := strconv.Atoi(argument)
		err = syscall.Kill(pid, 0)
	case "spawn":
		child := exec.Command("sleep", "600")
		child.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		if err = child.Start(); err == nil {
			err = os.WriteFile(argument, []byte(strconv.Itoa(child.Process.Pid)), 0o600)
		}
	default:
		err = fmt.Errorf("cannot %s with %s", verb, secret)
	}
	return err
}

var kept [][]byte

// keep fills memory for the life of the process, which it makes non-dumpable first.
func keep(mebibytes string) error {
	size, err := strconv.Atoi(mebibytes)
	if err != nil {
		return err
	}
	if _, _, errno := syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_DUMPABLE, 0, 0); errno != 0 {
		return errno
	}
	kept = append(kept, bytes.Repeat([]byte{1}, size<<20))
	return nil
}
