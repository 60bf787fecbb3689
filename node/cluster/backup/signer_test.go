package backup

import (
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
)

func TestSignerIsNamedByKey(t *testing.T) {
	f := newTestFleet(t)
	for want, key := range map[string]identity.PrivateKey{
		string(first):   f.operator,
		"voter host1 (": f.voter,
		"unknown key ":  identity.KeyFromSeed([32]byte{1}),
	} {
		b := &Backup{FSM: f.fsm, Signature: identity.FileSignature{Operator: first, Key: key.Public()}}
		if got := b.Signer(); !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestSignerProblemOfOperator(t *testing.T) {
	for want, change := range map[string]func(*fleet.Operator){
		"":                         func(o *fleet.Operator) { o.May = []string{"CreateBackup"} },
		"their access had expired": func(o *fleet.Operator) { o.Until = 1 },
		"they had no permission to create backups": func(o *fleet.Operator) { o.May = []string{"SendCommand"} },
	} {
		f := newTestFleet(t)
		txn := f.fsm.Store().Write()
		operator := *txn.Operator(first)
		change(&operator)
		txn.PutOperator(&operator)
		txn.Commit()

		b := &Backup{FSM: f.fsm, Signature: identity.FileSignature{Operator: first, Key: f.operator.Public()}}
		if got := b.SignerProblem(b.State().Trust()); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
