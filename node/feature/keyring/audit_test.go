package keyring

import (
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
)

func TestGrantedSecretsAreNotedOnChange(t *testing.T) {
	k := New(&voter{})
	var lines []string
	k.note = func(a fleet.Activity) { lines = append(lines, a.Hosts[0].Name+" "+a.Target) }
	parameter := func(name, kind string, versions ...uint32) rpc.GrantedParameter {
		p := rpc.GrantedParameter{Name: name}
		for _, n := range versions {
			p.Versions = append(p.Versions, rpc.GrantedVersion{N: n, Value: []byte("value"), Attributes: map[string]string{definition.ParameterType: kind}})
		}
		return p
	}
	send := func(host string, all ...rpc.GrantedParameter) {
		k.auditGrantedSecrets(&fleet.Node{ID: fleet.NodeID(host), Name: host}, "192.0.2.1", all)
	}
	secret := parameter("/db/password", definition.TypeSecureString, 1)
	send("web1", parameter("/db/port", "String", 1))
	send("web1", secret, parameter("/db/port", "String", 1))
	send("web1", secret, parameter("/db/port", "String", 1, 2))
	send("web2", secret)
	send("web1", parameter("/db/password", definition.TypeSecureString, 1, 2))
	if want := []string{"web1 /db/password (v1)", "web2 /db/password (v1)", "web1 /db/password (v1,v2)"}; !slices.Equal(lines, want) {
		t.Errorf("got %q", lines)
	}
}
