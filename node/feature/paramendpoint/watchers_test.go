package paramendpoint

import (
	"fmt"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/node/system/process"
)

func TestCommandsLearnOnlyTheSecretsOfTheirAccount(t *testing.T) {
	parameter := func(name, kind string, values ...string) rpc.GrantedParameter {
		p := rpc.GrantedParameter{Name: name}
		for _, v := range values {
			p.Versions = append(p.Versions, rpc.GrantedVersion{Value: []byte(v), Attributes: map[string]string{definition.ParameterType: kind}})
		}
		return p
	}
	entry := func(digest byte, shopKeys ...string) *cacheEntry {
		return &cacheEntry{Granted: rpc.GrantedResponse{
			Digest: fleet.Digest{digest},
			Grants: []rpc.GrantedPath{{Path: "/shop", Users: []string{"4001"}}, {Path: "/root"}},
			Parameters: []rpc.GrantedParameter{
				parameter("/root/key", definition.TypeSecureString, "r1"),
				parameter("/shop/key", definition.TypeSecureString, shopKeys...),
				parameter("/shop/port", "String", "8080"),
			},
		}}
	}

	for _, c := range []struct {
		account process.Account
		want    string
	}{
		{process.Account{Name: "root", UID: "0", Own: true}, "[r1 s1][r1 s1 s2]"},
		{process.Account{Name: "shop", UID: "4001"}, "[s1][s1 s2]"},
		{process.Account{Name: "other", UID: "4002"}, "[][]"},
	} {
		e := New(&tickingHost{now: time.Now()}, "", "")
		e.loaded.Do(func() { e.cache.current = entry(1, "s1") })

		got := ""
		stop := e.WatchSecrets(c.account, func(secrets ...[]byte) { got += fmt.Sprintf("%s", secrets) })
		e.updateWatchers(entry(1, "s1"))
		e.updateWatchers(entry(2, "s1", "s2"))
		stop()
		e.updateWatchers(entry(3, "s3"))

		if got != c.want {
			t.Errorf("%s: got %s, want %s", c.account.Name, got, c.want)
		}
	}
}
