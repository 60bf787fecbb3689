package raftfsm

// This file decides which name a new personal account may have. Rules on a host, as in sudoers, can
// trust a name for which the host has no account. Choosing the name of a personal account is therefore
// as good as root, and only an administrator or an identity provider may do it.
//
// A leader could also choose one in a snapshot. In the functions that check this, r.old is the replica's
// own state, and r.step is the state that is being built from the snapshot.

import (
	"errors"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/accountname"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// accountNames returns the names that a new account of a person may have, best first.
func accountNames(v state.View, person *fleet.Operator) []string {
	switch {
	case v.Features() < accountNamesLevel:
		return accountname.CandidatesAtLevel7(person)
	case person.Login == nil && !wasNamedByRoot(v, person):
		return []string{accountname.Unique(person)}
	}
	return accountname.Candidates(person)
}

// wasNamedByRoot reports whether an operator was created by someone who had root on every host anyway.
// That includes the first operator, who has no appointment.
func wasNamedByRoot(v state.View, o *fleet.Operator) bool {
	for _, a := range v.Appointments() {
		byRootKey := a.Kind == entry.KindAppointOperator
		if a.Stamp != o.Created || byRootKey {
			continue
		}

		proof, err := identity.ParseProof(a.Proof)
		if err != nil {
			return false
		}
		creator, err := v.PrincipalAt(proof.Operator, proof.Key, a.Stamp)
		if err != nil {
			return false
		}
		if may := policy.Of(creator); !may.Unlimited(policy.SendCommand) && !may.Unlimited(policy.StartSession) {
			return false
		}
	}
	return true
}

// isAccountNameTaken reports whether a name belongs to another person, or to an account or group that the
// holders of a role share.
func (s *step) isAccountNameTaken(name string) bool {
	for _, role := range s.Roles() {
		for _, rule := range role.At(state.Present) {
			// A rule names an account either in Accounts, or as the operation "StartSession:NAME".
			if slices.Contains(rule.Accounts, name) || slices.Contains(rule.Operations, policy.StartSession+":"+name) {
				return true
			}
			// An account comes with a group of the same name.
			if s.Features() >= accountNamesLevel && slices.Contains(rule.Groups, name) {
				return true
			}
		}
	}
	return s.HasAccountName(name)
}

// keepAccountLogin stores the signed login from which a new account got its name. The login itself is
// deleted long before the account, and a replica that is far behind still has to verify the name.
func (s *step) keepAccountLogin(account *fleet.PersonalAccount, person *fleet.Operator) {
	if person.Login == nil || s.Features() < accountLoginsLevel {
		return
	}
	l := s.Lease(person.Keys[0].ID())
	s.PutAccountLogin(&state.AccountLogin{Owner: account.Owner, Stamp: l.Stamp, Request: l.Request, Proof: l.Proof, Attestation: l.Attestation})
}

// loadAccountLogin leaves the signatures to checkAccountName.
func (r *restorer) loadAccountLogin(row *state.AccountLogin) error {
	if r.step.Features() < accountLoginsLevel || r.step.PersonalAccount(row.Owner) == nil {
		return errors.New("the login has no personal account, or the feature level does not support it")
	}
	if r.step.AccountLogin(row.Owner) != nil {
		return errDuplicateRow
	}
	r.step.PutAccountLogin(row)
	return nil
}

// checkAccountNames rejects a snapshot with a new account whose name does not follow from its owner's.
func (r *restorer) checkAccountNames() error {
	// Accounts from lower levels have no evidence. A replica that has reached the level knows them all.
	if r.old.Features() < entry.Level8 {
		return nil
	}

	for _, account := range r.step.PersonalAccounts() {
		if r.old.PersonalAccount(account.Owner) != nil {
			continue
		}
		if err := r.checkAccountName(account); err != nil {
			return fmt.Errorf("personal account %s: %w", account.Name, err)
		}
	}
	return nil
}

func (r *restorer) checkAccountName(account *fleet.PersonalAccount) error {
	people := slices.Clone(r.step.Operators())
	for _, former := range r.step.FormerOperators() {
		people = append(people, &former.Operator)
	}
	if row := r.step.AccountLogin(account.Owner); row != nil {
		login, err := r.verifyAccountLogin(row)
		if err != nil {
			return err
		}
		people = append(people, login.Holder())
	}

	for _, person := range people {
		if accountname.OwnerOf(person) == account.Owner && slices.Contains(accountNames(r.step.View, person), account.Name) {
			return nil
		}
	}
	return errors.New("its name does not follow from that of an operator or a signed login")
}

// verifyAccountLogin returns the login in a row, if the voters or a console of its provider signed it.
func (r *restorer) verifyAccountLogin(row *state.AccountLogin) (*state.Lease, error) {
	if err := entry.CheckStamp(row.Stamp); err != nil {
		return nil, err
	}
	l := &state.Lease{Stamp: row.Stamp, Created: row.Stamp, Request: row.Request, Proof: row.Proof, Attestation: row.Attestation}
	if err := r.populateStoredLease(l); err != nil {
		return nil, err
	}

	switch {
	case l.Login == nil:
		return nil, errors.New("its lease is not a login")
	case r.knowsLease(l):
		return l, nil
	case l.Stamp < r.old.LastStamp():
		return nil, fmt.Errorf("its login is dated %s, but this replica never applied it", formatTime(l.Stamp))
	case l.Attestation != nil:
		const seen = false
		return l, r.checkAttestation(l.Attestation, entry.KindCreateLease, l.Request, l.Stamp, seen)
	}

	operation := entry.KindCreateLease.Operation()
	if _, _, err := authorize(r.step.View, r.operatorAt(l.Stamp), entry.MaxLevel, operation, l.Stamp, l.Request, l.Proof); err != nil {
		return nil, err
	}
	if !r.mayHaveBeenConsole(l.Parent, l.Login.Provider) {
		return nil, fmt.Errorf("%s is not a console of provider %s", l.Parent, l.Login.Provider)
	}
	return l, nil
}

// mayHaveBeenConsole reports whether an operator could issue the logins of a provider at some time since
// this replica's last entry.
func (r *restorer) mayHaveBeenConsole(operator fleet.OperatorName, provider string) bool {
	// The snapshot may lack the version that listed the console. Only an administrator can cause that.
	known := r.old.Definition(fleet.ProviderType, provider)
	restored := r.step.Definition(fleet.ProviderType, provider)
	if restored != nil && (known == nil || known.Newest().Index != restored.Newest().Index) {
		return true
	}

	p, _, err := r.old.Provider(provider)
	return err == nil && p.LDAP != nil && slices.Contains(p.LDAP.Consoles, string(operator))
}
