// Command plugin is a Vault plugin for tests. Its first argument selects the type. If the second
// is "single", it is not multiplexed.
package main

import (
	"flag"
	"log"
	"time"

	dbplugin "github.com/hashicorp/vault/sdk/database/dbplugin/v5"
)

func main() {
	flag.Parse()
	single := flag.Arg(1) == "single"
	switch flag.Arg(0) {
	case "database":
		if single {
			dbplugin.Serve(&database{})
		} else {
			dbplugin.ServeMultiplex(func() (any, error) { return &database{}, nil })
		}
	case "secret":
		serveBackend(newSecretsEngine, single)
	case "auth":
		serveBackend(newAuthMethod, single)
	case "helper":
		if err := keep(flag.Arg(1)); err != nil {
			log.Fatal(err)
		}
		time.Sleep(time.Hour)
	default:
		log.Fatalf("unknown mode %q", flag.Arg(0))
	}
}
