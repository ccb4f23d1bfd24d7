package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/vault/sdk/framework"
	"github.com/hashicorp/vault/sdk/logical"
)

// newAuthMethod admits every user who has a group. The key users/NAME/GROUP is a membership.
func newAuthMethod(ctx context.Context, config *logical.BackendConfig) (logical.Backend, error) {
	login := route("login", logIn)
	login.Operations[logical.ResolveRoleOperation] = &framework.PathOperation{Callback: callback(resolveRole)}
	login.Operations[logical.AliasLookaheadOperation] = &framework.PathOperation{Callback: callback(nameUser)}
	method := &framework.Backend{
		BackendType:  logical.TypeCredential,
		Paths:        []*framework.Path{login, route("storage", useStorage)},
		PathsSpecial: &logical.Paths{Unauthenticated: []string{"login"}},
		AuthRenew:    callback(renewLogin),
	}
	return method, method.Setup(ctx, config)
}

func resolveRole(_ context.Context, request *logical.Request) (*logical.Response, error) {
	return logical.ResolveRoleResponse("of-" + parameter(request, "user"))
}

func nameUser(_ context.Context, request *logical.Request) (*logical.Response, error) {
	return &logical.Response{Auth: &logical.Auth{Alias: &logical.Alias{Name: parameter(request, "user")}}}, nil
}

func logIn(ctx context.Context, request *logical.Request) (*logical.Response, error) {
	if err := logCall(ctx, request, "login"); err != nil {
		return nil, err
	}
	if parameter(request, "password") == "wrong" {
		return logical.ErrorResponse("wrong password"), logical.ErrInvalidCredentials
	}
	user := parameter(request, "user")
	return withGroups(ctx, request, &logical.Auth{
		LeaseOptions: logical.LeaseOptions{TTL: time.Hour, Renewable: request.Data["renewable"] != false},
		InternalData: object{"user": user},
		DisplayName:  user,
		Policies:     strings.Fields(parameter(request, "policies")),
		Metadata:     map[string]string{"of": "token"},
		Alias:        &logical.Alias{Name: user, Metadata: map[string]string{"of": "alias"}},
	})
}

func renewLogin(ctx context.Context, request *logical.Request) (*logical.Response, error) {
	if request.Auth.ClientToken != "" || len(request.Data) > 0 {
		return logical.ErrorResponse("the host sent the token"), nil
	}
	request.Auth.TTL = 2 * time.Hour
	return withGroups(ctx, request, request.Auth)
}

func withGroups(ctx context.Context, request *logical.Request, auth *logical.Auth) (*logical.Response, error) {
	groups, err := request.Storage.List(ctx, fmt.Sprintf("users/%s/", auth.InternalData["user"]))
	if len(groups) == 0 {
		return logical.ErrorResponse("unknown user"), err
	}
	auth.GroupAliases = nil
	for _, name := range groups {
		auth.GroupAliases = append(auth.GroupAliases, &logical.Alias{Name: name})
	}
	return &logical.Response{Auth: auth}, nil
}
