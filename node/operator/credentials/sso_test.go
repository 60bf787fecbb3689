package credentials

import (
	"encoding/json"
	"errors"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

const (
	acme       = "5b2e0c6f8d1a4e7793c0a1b2c3d4e5f6"
	acmeRecord = `{"version":1,"fleet":"` + acme + `","name":"acme","addresses":["127.0.0.1:7790"],"account":{"provider":"corp"},"keys":["KEY"],` +
		`"logins":[{"name":"ada","key":"KEY","until":100}]}` + "\n"
)

func TestOnlyLoginsAreReplaced(t *testing.T) {
	dir := Dir(t.TempDir())
	finish := func(account *Account, seed byte) error {
		cred := identity.Credential{Fleet: acme, Name: "acme", Operator: "ada", Key: identity.KeyFromSeed([32]byte{seed}), Addresses: []string{"127.0.0.1:7790"}}
		_, err := Login{Dir: dir, SSO: account, Now: func() time.Time { return time.Unix(99, 0) }}.
			Finish(&Admission{cred: cred, who: fleet.GetCallerIdentityResult{Until: 100}}, "")
		return err
	}
	corp := &Account{Provider: "corp"}
	if err := finish(corp, 1); err != nil {
		t.Fatal(err)
	}
	got, _ := os.ReadFile(dir.recordPath("acme"))
	if want := strings.ReplaceAll(acmeRecord, "KEY", identity.KeyFromSeed([32]byte{1}).Public().Text()); string(got) != want {
		t.Errorf("record: got %s, want %s", got, want)
	}
	for seed := range byte(maxLogins) {
		if err := finish(corp, 10+seed); err != nil {
			t.Fatal(err)
		}
	}
	if kept := dir.unexpiredLogins("acme", time.Unix(99, 0)); len(kept) != maxLogins || kept[0].Key != identity.KeyFromSeed([32]byte{10}).Public().Text() {
		t.Errorf("kept %v", kept)
	}
	if kept := dir.unexpiredLogins("acme", time.Unix(100, 0)); len(kept) > 0 {
		t.Errorf("after their expiry: kept %v", kept)
	}
	if err := errors.Join(finish(corp, 2), dir.Delete("acme")); err != nil {
		t.Fatal(err)
	}
	l := Login{Dir: dir, SSO: corp}
	if got, err := l.Recall(Choice{}, ""); err != nil || !reflect.DeepEqual(got, &Target{Fleet: acme, Name: "acme", Addresses: []string{"127.0.0.1:7790"}}) {
		t.Errorf("after a logout: got %v, %v", got, err)
	}

	// A login must not overwrite an operator's key, even if an earlier logout left a login record
	// in that context.
	if err := finish(nil, 3); err != nil {
		t.Fatal(err)
	}
	if _, err := l.Recall(Choice{}, ""); fleet.KindOf(err) != fleet.Conflict {
		t.Errorf("Recall: got %v", err)
	}
	if err := finish(corp, 4); fleet.KindOf(err) != fleet.Conflict {
		t.Errorf("Finish: got %v", err)
	}
}

func FuzzParseRecord(f *testing.F) {
	f.Add([]byte(acmeRecord))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := parseRecord(b)
		if err != nil {
			return
		}
		if b, _ = json.Marshal(r); len(b) > maxRecord {
			return
		}
		if again, err := parseRecord(b); err != nil || !reflect.DeepEqual(again, r) {
			t.Fatalf("got %+v, %v; want %+v", again, err, r)
		}
	})
}
