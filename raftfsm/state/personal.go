package state

import (
	"fleet/node/fleet"
	"fleet/node/spec/accountname"
	"fleet/raftfsm/entry"
)

// PersonalAccount returns the account of an owner, or nil before their first session with it.
func (v View) PersonalAccount(owner string) *fleet.PersonalAccount {
	return first[fleet.PersonalAccount](v, "personalaccounts", "id", owner)
}

// PersonalAccounts returns all accounts that were ever allocated, by owner.
func (v View) PersonalAccounts() []*fleet.PersonalAccount {
	return all[fleet.PersonalAccount](v, "personalaccounts", "id")
}

// HasAccountName reports whether a personal account has a name.
func (v View) HasAccountName(name string) bool {
	return first[fleet.PersonalAccount](v, "personalaccounts", "name", name) != nil
}

// HasAccountUID reports whether a personal account has a UID.
func (v View) HasAccountUID(uid uint32) bool {
	return first[fleet.PersonalAccount](v, "personalaccounts", "uid", sortableKey(int64(uid))) != nil
}

// PutPersonalAccount adds an account.
func (t *Txn) PutPersonalAccount(a *fleet.PersonalAccount) { t.put("personalaccounts", a) }

// AccountLogin is the signed login after which a personal account was named. Its other fields are
// those of that Lease.
type AccountLogin struct {
	Owner       string             `msgpack:"o"` // as in fleet.PersonalAccount
	Stamp       int64              `msgpack:"s"`
	Request     []byte             `msgpack:"q"`
	Proof       []byte             `msgpack:"p"`
	Attestation *entry.Attestation `msgpack:"a,omitempty"`
}

// AccountLogin returns the login of an account. It is nil for an operator's account, and for one that was
// allocated below entry.Level8.
func (v View) AccountLogin(owner string) *AccountLogin {
	return first[AccountLogin](v, "accountlogins", "id", owner)
}

// AccountLogins returns the logins of all accounts, by owner.
func (v View) AccountLogins() []*AccountLogin { return all[AccountLogin](v, "accountlogins", "id") }

// PutAccountLogin adds the login of an account.
func (t *Txn) PutAccountLogin(l *AccountLogin) { t.put("accountlogins", l) }

// AccountHolder returns the operator or login whose personal account a principal uses at stamp.
//
// An approved request uses the account of its requester. Any other lease has none: it is often
// handed to someone else, who could leave a program in the home directory for its issuer to run.
func (v View) AccountHolder(o *fleet.Operator, stamp int64) (*fleet.Operator, error) {
	if o.Login != nil || o.Parent == "" {
		return o, nil
	}
	if l := v.Lease(o.Keys[0].ID()); l != nil && l.isApprovedRequest() {
		return v.parentOf(l, stamp)
	}
	return nil, fleet.Errorf(fleet.Denied, "lease %q is not a person, so it has no personal account", o.Name).
		WithHint("use single sign-on or an operator's own key, or name another account: USER@HOST")
}

// AccountOf returns the personal account of an operator or lease, or nil if it has none yet.
func (v View) AccountOf(o *fleet.Operator) *fleet.PersonalAccount {
	person, err := v.AccountHolder(o, Present)
	if err != nil {
		return nil // there is no person behind this lease
	}
	return v.PersonalAccount(accountname.OwnerOf(person))
}
