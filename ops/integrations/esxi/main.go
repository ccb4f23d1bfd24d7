// Command esxi is an endpoint for Conclave's webhook engine. It manages the local accounts of one
// VMware ESXi host. See docs/reference/engines/webhook.md.
package main

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"time"

	"github.com/vmware/govmomi"
	"github.com/vmware/govmomi/fault"
	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/vim25/types"
)

type endpoint struct {
	host   *url.URL // with the administrator's name and password
	secret []byte
}

type request struct {
	Operation  string
	Username   string
	Password   string
	Parameters map[string]string
}

func main() {
	secret := os.Getenv("SIGNING_SECRET")
	if len(secret) < 32 {
		log.Fatal("SIGNING_SECRET needs at least 32 characters")
	}
	user := url.UserPassword(os.Getenv("ESXI_USERNAME"), os.Getenv("ESXI_PASSWORD"))
	host := &url.URL{Scheme: "https", User: user, Host: os.Getenv("ESXI_HOST"), Path: "/sdk"}
	server := http.Server{Addr: ":8443", Handler: endpoint{host, []byte(secret)}, ReadTimeout: 10 * time.Second}
	log.Fatal(server.ListenAndServeTLS(os.Getenv("TLS_CERT"), os.Getenv("TLS_KEY")))
}

func (e endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(io.LimitReader(r.Body, 1<<20))
	var parsed request
	if err != nil || !e.isSigned(r.Header, body) || json.Unmarshal(body, &parsed) != nil {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	if err := e.apply(r.Context(), parsed); err != nil {
		log.Printf("%s %q: %v", parsed.Operation, parsed.Username, err)
		w.WriteHeader(http.StatusBadGateway)
	}
}

func (e endpoint) isSigned(header http.Header, body []byte) bool {
	timestamp, err := strconv.ParseInt(header.Get("Webhook-Timestamp"), 10, 64)
	mac := hmac.New(sha256.New, e.secret)
	fmt.Fprintf(mac, "%s.%d.%s", header.Get("Webhook-Id"), timestamp, body)
	expected := "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
	return err == nil && time.Since(time.Unix(timestamp, 0)).Abs() < 5*time.Minute &&
		hmac.Equal([]byte(expected), []byte(header.Get("Webhook-Signature")))
}

// apply is idempotent, because Conclave repeats a request whose response it did not get.
func (e endpoint) apply(ctx context.Context, r request) error {
	client, err := govmomi.NewClient(ctx, e.host, false)
	if err != nil {
		return err
	}
	defer client.Logout(ctx)
	accounts := object.NewHostAccountManager(client.Client, *client.ServiceContent.AccountManager)
	account := &types.HostAccountSpec{Id: r.Username, Password: r.Password}
	switch r.Operation {
	case "create":
		if err := accounts.Create(ctx, account); err != nil && !fault.Is(err, &types.AlreadyExists{}) {
			return err
		}
		return grant(ctx, client, r.Username, r.Parameters["role"])
	case "renew":
		return nil // ESXi accounts do not expire.
	case "rotate":
		return accounts.Update(ctx, account)
	case "revoke":
		if err := accounts.Remove(ctx, r.Username); err != nil && !fault.Is(err, &types.UserNotFound{}) {
			return err
		}
		return nil
	}
	return fmt.Errorf("unknown operation %q", r.Operation)
}

func grant(ctx context.Context, client *govmomi.Client, username, roleName string) error {
	authorization := object.NewAuthorizationManager(client.Client)
	roles, err := authorization.RoleList(ctx)
	if err != nil {
		return err
	}
	role := roles.ByName(roleName)
	if role == nil {
		return fmt.Errorf("the host has no role %q", roleName)
	}
	permission := types.Permission{Principal: username, RoleId: role.RoleId, Propagate: true}
	return authorization.SetEntityPermissions(ctx, client.ServiceContent.RootFolder, []types.Permission{permission})
}
