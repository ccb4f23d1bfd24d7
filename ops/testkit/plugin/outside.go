package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/vault/sdk/framework"
	"github.com/hashicorp/vault/sdk/logical"
)

// createAccount creates a file in the mount's "directory", and responds after the request's "delay".
func (engine *secretsEngine) createAccount(_ context.Context, request *logical.Request) (*logical.Response, error) {
	name := "account-" + rand.Text()
	err := os.WriteFile(filepath.Join(engine.config["directory"], name), nil, 0o600)
	pause(parameter(request, "delay"))
	return engine.Secret("account").Response(object{"name": name, "username": name}, object{"name": name}), err
}

// rotateRoot replaces the file "password", and stores the new value only after the request's "delay".
func (engine *secretsEngine) rotateRoot(ctx context.Context, request *logical.Request) (*logical.Response, error) {
	file, password := filepath.Join(engine.config["directory"], "password"), []byte(rand.Text())
	stored, err := request.Storage.Get(ctx, "password")
	if err != nil {
		return nil, err
	}
	if current, _ := os.ReadFile(file); current != nil && (stored == nil || string(stored.Value) != string(current)) {
		return nil, errors.New("the password is lost")
	}
	err = os.WriteFile(file, password, 0o600)
	pause(parameter(request, "delay"))
	return nil, errors.Join(err, request.Storage.Put(ctx, &logical.StorageEntry{Key: "password", Value: password}))
}

// rotateUnderWAL rotates as a plugin's own timer does: under a WAL entry, and outside any request.
func (engine *secretsEngine) rotateUnderWAL(request *logical.Request) error {
	ctx := context.Background()
	id, err := framework.PutWAL(ctx, request.Storage, "rotation", nil)
	if err != nil {
		return err
	}
	if _, err = engine.rotateRoot(ctx, request); err != nil {
		return err
	}
	return framework.DeleteWAL(ctx, request.Storage, id)
}

// keepRotating rotates in the background until a step fails.
func (engine *secretsEngine) keepRotating(_ context.Context, request *logical.Request) (*logical.Response, error) {
	go func() {
		for engine.rotateUnderWAL(request) == nil {
		}
	}()
	return nil, nil
}

// rotateAtCleanup starts a rotation when the host stops the backend, and writes its error to the file "cleanup".
func (engine *secretsEngine) rotateAtCleanup(_ context.Context, request *logical.Request) (*logical.Response, error) {
	engine.Clean = func(context.Context) {
		outcome := fmt.Append(nil, engine.rotateUnderWAL(request))
		if err := os.WriteFile(filepath.Join(engine.config["directory"], "cleanup"), outcome, 0o600); err != nil {
			log.Print(err)
		}
	}
	return nil, nil
}

func pause(text string) {
	duration, _ := time.ParseDuration(text)
	time.Sleep(duration)
}
