package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	dbplugin "github.com/hashicorp/vault/sdk/database/dbplugin/v5"
	"github.com/hashicorp/vault/sdk/logical"
)

// database keeps each user as a JSON file in the directory that its connection names.
type database struct {
	directory, username, password string
	// delay is the time between a change and its response.
	delay string
}

type databaseUser struct {
	Credential string `json:"credential"`
	Expires    int64  `json:"expires"`
	// The process that wrote the file.
	Process int `json:"process"`
}

func (d *database) Initialize(_ context.Context, request dbplugin.InitializeRequest) (dbplugin.InitializeResponse, error) {
	d.directory, _ = request.Config["directory"].(string)
	d.delay, _ = request.Config["delay"].(string)
	d.username, _ = request.Config["username"].(string)
	d.password, _ = request.Config["password"].(string)
	response := dbplugin.InitializeResponse{Config: request.Config}
	if d.directory == "" {
		return response, fmt.Errorf("no directory in %v", request.Config)
	}
	if request.Config["all_types"] == true {
		response.SetSupportedCredentialTypes([]dbplugin.CredentialType{
			dbplugin.CredentialTypePassword,
			dbplugin.CredentialTypeRSAPrivateKey,
			dbplugin.CredentialTypeClientCertificate,
		})
	}
	if request.VerifyConnection {
		return response, d.logIn()
	}
	return response, nil
}

func (d *database) NewUser(_ context.Context, request dbplugin.NewUserRequest) (dbplugin.NewUserResponse, error) {
	if err := errors.Join(d.logIn(), runStatements(request.Statements, request.Password)); err != nil {
		return dbplugin.NewUserResponse{}, err
	}
	name := request.UsernameConfig.RoleName + "-" + rand.Text()
	user := databaseUser{
		Credential: request.Password + string(request.PublicKey) + request.Subject,
		Expires:    request.Expiration.Unix(),
	}
	return dbplugin.NewUserResponse{Username: name}, d.save(name, user)
}

// UpdateUser runs its statements after the change, so that a failure leaves the outcome unknown.
func (d *database) UpdateUser(_ context.Context, request dbplugin.UpdateUserRequest) (dbplugin.UpdateUserResponse, error) {
	user, err := d.load(request.Username)
	if err := errors.Join(d.logIn(), err); err != nil {
		return dbplugin.UpdateUserResponse{}, err
	}
	var statements dbplugin.Statements
	switch {
	case request.Password != nil:
		user.Credential, statements = request.Password.NewPassword, request.Password.Statements
	case request.PublicKey != nil:
		user.Credential, statements = string(request.PublicKey.NewPublicKey), request.PublicKey.Statements
	default:
		user.Expires, statements = request.Expiration.NewExpiration.Unix(), request.Expiration.Statements
	}
	return dbplugin.UpdateUserResponse{}, errors.Join(d.save(request.Username, user), runStatements(statements, user.Credential), d.disconnect())
}

// disconnect fails once if the file "glitch" or "outage" exists. An outage lasts until the file "down" is removed.
func (d *database) disconnect() error {
	file := func(name string) string { return filepath.Join(d.directory, name) }
	if os.Remove(file("glitch")) == nil || os.Rename(file("outage"), file("down")) == nil {
		return errors.New("connection lost")
	}
	return nil
}

func (d *database) DeleteUser(_ context.Context, request dbplugin.DeleteUserRequest) (dbplugin.DeleteUserResponse, error) {
	if err := errors.Join(d.logIn(), runStatements(request.Statements, "")); err != nil {
		return dbplugin.DeleteUserResponse{}, err
	}
	return dbplugin.DeleteUserResponse{}, os.RemoveAll(filepath.Join(d.directory, request.Username))
}

func (d *database) Type() (string, error) { return "files", nil }

func (d *database) Close() error { return nil }

func (d *database) PluginVersion() logical.PluginVersion {
	return logical.PluginVersion{Version: os.Getenv("TEST_PLUGIN_VERSION")}
}

func (d *database) logIn() error {
	if _, err := os.Stat(filepath.Join(d.directory, "down")); err == nil {
		return errors.New("connection refused")
	}
	user, err := d.load(d.username)
	if err == nil && user.Credential != d.password {
		return fmt.Errorf("wrong password %s", d.password)
	}
	return err
}

func (d *database) load(name string) (user databaseUser, err error) {
	data, err := os.ReadFile(filepath.Join(d.directory, name))
	if err == nil {
		err = json.Unmarshal(data, &user)
	}
	return user, err
}

func (d *database) save(name string, user databaseUser) error {
	defer pause(d.delay)
	user.Process = os.Getpid()
	data, err := json.Marshal(user)
	temporary := filepath.Join(d.directory, rand.Text())
	return errors.Join(err, os.WriteFile(temporary, data, 0o600), os.Rename(temporary, filepath.Join(d.directory, name)))
}
