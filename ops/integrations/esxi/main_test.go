package main

import (
	"encoding/json"
	"encoding/pem"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"

	"github.com/vmware/govmomi"
	"github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/vim25/methods"
	"github.com/vmware/govmomi/vim25/types"
)

// Needs conclave on PATH, with the address and token of a development cluster in the environment.
func TestAccountsOnASimulatedHost(t *testing.T) {
	check := func(err error, details ...any) {
		t.Helper()
		if err != nil {
			t.Fatal(err, details)
		}
	}
	conclave := func(arguments ...string) []byte {
		t.Helper()
		output, err := exec.Command("conclave", arguments...).CombinedOutput()
		check(err, string(output))
		return output
	}
	model := simulator.ESX()
	check(model.Create())
	defer model.Remove()
	host := model.Service.NewServer()
	defer host.Close()
	client, err := govmomi.NewClient(t.Context(), host.URL, false)
	check(err)
	exists := func(name string) bool {
		found, err := methods.RetrieveUserGroups(t.Context(), client, &types.RetrieveUserGroups{
			This: *client.ServiceContent.UserDirectory, SearchStr: name, ExactMatch: true, FindUsers: true,
		})
		check(err)
		return len(found.Returnval) == 1
	}
	secret := strings.Repeat("s", 32)
	server := httptest.NewTLSServer(endpoint{host.URL, []byte(secret)})
	defer server.Close()
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	refused := func(cause string) {
		t.Helper()
		output, err := exec.Command("conclave", "read", "esxi/creds/viewer").CombinedOutput()
		if err == nil || !strings.Contains(string(output), cause) {
			t.Fatalf("expected %q: %s", cause, output)
		}
	}

	conclave("secrets", "enable", "-path=esxi", "webhook")
	conclave("write", "esxi/roles/viewer", "parameters=role=ReadOnly", "ttl=1h")
	conclave("write", "esxi/config", "url="+server.URL, "signing_secret=wrong"+secret)
	refused("certificate")
	conclave("write", "esxi/config", "ca_cert="+ca)
	refused("401")
	conclave("write", "esxi/config", "signing_secret="+secret)

	var issued struct {
		Lease string `json:"lease_id"`
		Data  struct{ Username string }
	}
	check(json.Unmarshal(conclave("read", "-format=json", "esxi/creds/viewer"), &issued))
	conclave("lease", "renew", issued.Lease)
	if !exists(issued.Data.Username) {
		t.Fatal("the account was not created")
	}
	conclave("lease", "revoke", "-sync", issued.Lease)
	if exists(issued.Data.Username) {
		t.Fatal("the account was not removed")
	}
	conclave("write", "esxi/static-roles/root", "username=root", "rotation_period=24h")
	conclave("read", "-field=password", "esxi/static-creds/root")
}
