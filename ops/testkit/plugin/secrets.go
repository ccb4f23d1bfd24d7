package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/vault/sdk/framework"
	"github.com/hashicorp/vault/sdk/helper/pluginutil"
	"github.com/hashicorp/vault/sdk/helper/wrapping"
	"github.com/hashicorp/vault/sdk/logical"
	"github.com/hashicorp/vault/sdk/plugin"
)

type object = map[string]any

type handler func(context.Context, *logical.Request) (*logical.Response, error)

// secretsEngine does what a request tells it to, and records its calls below log/ in its storage.
type secretsEngine struct {
	framework.Backend
	config map[string]string
	// cache is never invalidated, so it shows whether the host keeps an outdated backend.
	cache sync.Map
}

func serveBackend(factory logical.Factory, single bool) {
	serve := plugin.ServeMultiplex
	if single {
		serve = plugin.Serve
	}
	if err := serve(&plugin.ServeOpts{BackendFactoryFunc: factory}); err != nil {
		log.Fatal(err)
	}
}

func newSecretsEngine(ctx context.Context, config *logical.BackendConfig) (logical.Backend, error) {
	if reason := config.Config["refuse"]; reason != "" {
		return nil, errors.New(reason)
	}
	engine := &secretsEngine{config: config.Config}
	items := route("items/.*", engine.item)
	items.Operations[logical.CreateOperation] = items.Operations[logical.UpdateOperation]
	items.ExistenceCheck = func(ctx context.Context, request *logical.Request, _ *framework.FieldData) (bool, error) {
		entry, err := request.Storage.Get(ctx, request.Path)
		return entry != nil, err
	}
	engine.BackendType = logical.TypeLogical
	engine.Help = "A secrets engine for tests."
	engine.Paths = []*framework.Path{
		route("outside/creds", engine.createAccount), route("outside/rotate-root", engine.rotateRoot),
		items, route("(?:.*/)?echo", engine.echo), route("respond", respond), route("storage", useStorage),
		route("creds", engine.issue), route("system", engine.describeSystem), route("exit", exitAfterCall),
		route("callback", engine.callHost), route("fail", fail), route("outside/keep-rotating", engine.keepRotating),
		route("outside/rotate-at-cleanup", engine.rotateAtCleanup),
	}
	engine.PathsSpecial = &logical.Paths{Unauthenticated: []string{"public/+/echo"}, Root: []string{"admin/*"}}
	engine.Secrets = []*framework.Secret{{Type: "account", Renew: callback(renewAccount), Revoke: callback(revokeAccount)}}
	engine.PeriodicFunc = func(ctx context.Context, request *logical.Request) error {
		return logCall(ctx, request, "periodic")
	}
	engine.InitializeFunc = func(ctx context.Context, request *logical.InitializationRequest) error {
		gated := &logical.Request{Storage: request.Storage, Data: object{"gate": config.Config["gate"]}}
		return errors.Join(waitAtGate(ctx, gated), logCall(ctx, gated, "initialize"))
	}
	engine.WALRollbackMinAge = time.Nanosecond
	engine.WALRollback = func(ctx context.Context, request *logical.Request, kind string, _ any) error {
		if kind == "rotation" {
			return errors.New("the rotation is still running")
		}
		return logCall(ctx, request, "rollback")
	}
	return engine, engine.Setup(ctx, config)
}

func (engine *secretsEngine) item(ctx context.Context, request *logical.Request) (*logical.Response, error) {
	switch request.Operation {
	case logical.ListOperation:
		keys, err := request.Storage.List(ctx, request.Path)
		return logical.ListResponse(keys), err
	case logical.DeleteOperation:
		engine.cache.Delete(request.Path)
		return nil, request.Storage.Delete(ctx, request.Path)
	case logical.ReadOperation:
		entry, err := request.Storage.Get(ctx, request.Path)
		if entry == nil {
			return nil, err
		}
		value, _ := engine.cache.LoadOrStore(request.Path, string(entry.Value))
		return &logical.Response{Data: object{"value": value}}, nil
	}
	if err := waitAtGate(ctx, request); err != nil {
		return nil, err
	}
	value := parameter(request, "value")
	if err := request.Storage.Put(ctx, &logical.StorageEntry{Key: request.Path, Value: []byte(value)}); err != nil {
		return nil, err
	}
	engine.cache.Store(request.Path, value)
	err := logical.SendEvent(ctx, engine, "test/write", "path", request.Path)
	return &logical.Response{Data: object{"operation": request.Operation}}, err
}

func (engine *secretsEngine) echo(_ context.Context, request *logical.Request) (*logical.Response, error) {
	return &logical.Response{Data: object{
		"operation": request.Operation, "data": request.Data, "headers": request.Headers,
		"token": request.ClientToken, "address": request.Connection.RemoteAddr,
		"mount": request.MountPoint, "config": engine.config,
	}}, nil
}

func respond(_ context.Context, request *logical.Request) (*logical.Response, error) {
	data, _ := request.Data["data"].(object)
	response := &logical.Response{
		Data: data, Redirect: parameter(request, "redirect"), Warnings: strings.Fields(parameter(request, "warnings")),
		Headers: map[string][]string{"X-Allowed": {"yes"}, "X-Other": {"no"}},
	}
	switch parameter(request, "with") {
	case "wrapping":
		response.WrapInfo = &wrapping.ResponseWrapInfo{TTL: time.Minute}
	case "login":
		response.Auth = &logical.Auth{Policies: []string{"admin"}}
	case "denial":
		return nil, logical.ErrPermissionDenied
	case "status":
		return response, logical.CodedError(503, "upstream is down")
	case "failure":
		return nil, errors.New("it broke")
	}
	return response, nil
}

func useStorage(ctx context.Context, request *logical.Request) (*logical.Response, error) {
	key := parameter(request, "key")
	switch parameter(request, "do") {
	case "put":
		return nil, request.Storage.Put(ctx, &logical.StorageEntry{Key: key})
	case "delete":
		return nil, request.Storage.Delete(ctx, key)
	case "wal":
		_, err := framework.PutWAL(ctx, request.Storage, "account", key)
		return nil, err
	}
	keys, err := request.Storage.List(ctx, key)
	return &logical.Response{Data: object{"keys": append([]string{}, keys...)}}, err
}

func (engine *secretsEngine) issue(ctx context.Context, request *logical.Request) (*logical.Response, error) {
	if err := errors.Join(logCall(ctx, request, "issue"), waitAtGate(ctx, request)); err != nil {
		return nil, err
	}
	name := parameter(request, "name")
	response := engine.Secret("account").Response(object{"name": name}, object{"name": name, "renewals": ""})
	response.Secret.TTL, _ = time.ParseDuration(parameter(request, "ttl"))
	return response, nil
}

func renewAccount(ctx context.Context, request *logical.Request) (*logical.Response, error) {
	secret := request.Secret
	secret.TTL, secret.MaxTTL = 2*time.Hour, 5*time.Hour
	secret.InternalData["renewals"] = fmt.Sprint(secret.InternalData["renewals"], "+")
	return &logical.Response{Secret: secret}, logCall(ctx, request, "renew")
}

// revokeAccount fails while the key "outage/" has children.
func revokeAccount(ctx context.Context, request *logical.Request) (*logical.Response, error) {
	if keys, err := request.Storage.List(ctx, "outage/"); len(keys) > 0 || err != nil {
		return nil, errors.New("the account server is down")
	}
	if request.Data["name"] != request.Secret.InternalData["name"] {
		return nil, errors.New("the lease lost its data")
	}
	return nil, logCall(ctx, request, fmt.Sprint("revoke", request.Secret.InternalData["renewals"]))
}

func (engine *secretsEngine) describeSystem(ctx context.Context, request *logical.Request) (*logical.Response, error) {
	system, data := engine.System(), object{}
	var errs [7]error
	data["ttl"], data["max_ttl"] = system.DefaultLeaseTTL().Seconds(), system.MaxLeaseTTL().Seconds()
	data["replication"] = system.ReplicationState().StateStrings()
	data["entity"], errs[0] = system.EntityInfo(request.EntityID)
	data["groups"], errs[1] = system.GroupsForEntity(request.EntityID)
	data["password"], errs[2] = system.GeneratePasswordFromPolicy(ctx, "test")
	data["wrapped"], errs[3] = system.ResponseWrapData(ctx, object{"a": "b"}, time.Hour, false)
	data["cluster"], errs[4] = system.ClusterID(ctx)
	data["version"], errs[5] = system.VaultVersion(ctx)
	data["identity"], errs[6] = system.GenerateIdentityToken(ctx, &pluginutil.IdentityTokenRequest{Audience: "test"})
	return &logical.Response{Data: data}, errors.Join(errs[:]...)
}

func exitAfterCall(ctx context.Context, request *logical.Request) (*logical.Response, error) {
	err := logCall(ctx, request, "exit")
	if err == nil {
		os.Exit(3)
	}
	return nil, err
}

// waitAtGate blocks until the key that the parameter "gate" names exists.
func waitAtGate(ctx context.Context, request *logical.Request) error {
	gate := parameter(request, "gate")
	if gate == "" {
		return nil
	}
	var entry *logical.StorageEntry
	err := logCall(ctx, request, gate)
	for entry == nil && err == nil {
		time.Sleep(20 * time.Millisecond)
		entry, err = request.Storage.Get(ctx, gate)
	}
	return err
}

var loggedCalls atomic.Int64

func logCall(ctx context.Context, request *logical.Request, name string) error {
	key := fmt.Sprintf("log/%s/%d-%d", name, time.Now().UnixNano(), loggedCalls.Add(1))
	return request.Storage.Put(ctx, &logical.StorageEntry{Key: key})
}

func parameter(request *logical.Request, name string) string {
	value, _ := request.Data[name].(string)
	return value
}

func route(pattern string, serve handler) *framework.Path {
	operation := &framework.PathOperation{Callback: callback(serve)}
	return &framework.Path{
		Pattern: pattern, TakesArbitraryInput: true, HelpSynopsis: "A path for tests.",
		Operations: map[logical.Operation]framework.OperationHandler{
			logical.ReadOperation: operation, logical.UpdateOperation: operation, logical.PatchOperation: operation,
			logical.DeleteOperation: operation, logical.ListOperation: operation,
		},
	}
}

func callback(serve handler) framework.OperationFunc {
	return func(ctx context.Context, request *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
		return serve(ctx, request)
	}
}
