package raftfsm

// This file gives people their own accounts on hosts.
//
// A client cannot choose the account. It asks for a session as the placeholder fleet.Personal. Each
// voter (a server that replicates the state) then works out the account from the request's signer, and
// its groups from the signer's roles. It stores both in the command, as a "grant". A host opens the
// session only with a ticket that enough voters have signed, and that includes the grant's digest.
//
// The client's signature does not cover the grant, so a leader could forge one in a Raft snapshot.
// The last three functions check for that. There, r.old is the replica's own state, and r.step is the
// state that is being built from the snapshot.

import (
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/accountname"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// maxGrantGroups keeps a grant within the size limit of the response that carries it to the host.
const maxGrantGroups = 20

// grantAccount returns the grant for a new command, or nil if it does not ask for a personal account.
func (s *step) grantAccount(c *fleet.Command, request []byte, sender *fleet.Operator) (*fleet.AccountGrant, error) {
	// Until all voters support personal accounts, they treat the placeholder as an ordinary name.
	if c.RunAs != fleet.Personal || s.Features() < personalAccountsLevel {
		return nil, nil
	}

	req, err := entry.ParseSendCommand(request)
	if err != nil {
		return nil, err
	}
	if req.Permission().Operation != policy.StartSession || len(c.Targets) != 1 {
		return nil, fleet.Errorf(fleet.Invalid, "a personal account can be used only in a session").
			WithHint("use: fleet exec HOST -- COMMAND")
	}

	host := s.Host(c.Targets[0])
	groups := policy.Of(sender).Groups(*host)
	if len(groups) > maxGrantGroups {
		return nil, fleet.Errorf(fleet.TooLarge, "the roles of %s name more than %d groups on %s", sender.Name, maxGrantGroups, host.Name)
	}

	person, err := s.AccountHolder(sender, state.Present)
	if err != nil {
		return nil, err
	}
	account, err := s.ensureAccount(person)
	if err != nil {
		return nil, err
	}
	return &fleet.AccountGrant{Account: *account, Groups: groups}, nil
}

// ensureAccount returns a person's account, and allocates it at first use.
func (s *step) ensureAccount(person *fleet.Operator) (*fleet.PersonalAccount, error) {
	owner := accountname.OwnerOf(person)
	if account := s.PersonalAccount(owner); account != nil {
		return account, nil
	}

	free := slices.DeleteFunc(accountNames(s.View, person), s.isAccountNameTaken)
	if len(free) == 0 {
		return nil, fleet.Errorf(fleet.Conflict, "all account names for %s are taken", person.Name)
	}

	// All voters must pick the same UID, so it is derived from the owner. On a collision, each further
	// attempt derives another.
	attempt := 0
	for s.HasAccountUID(accountname.UID(owner, attempt)) {
		attempt++
	}

	account := &fleet.PersonalAccount{Owner: owner, Name: free[0], UID: accountname.UID(owner, attempt)}
	s.PutPersonalAccount(account)
	s.keepAccountLogin(account, person)
	return account, nil
}

// requirePersonalAccountLevel rejects a role that older voters cannot read.
func (s *step) requirePersonalAccountLevel(role []byte) error {
	if s.replay {
		return nil // Restore replays role changes before it has loaded the snapshot's feature level
	}
	if s.Features() < entry.Level7 && entry.NamesPersonalAccount(role) {
		return entry.ErrPersonalAccountLevel
	}
	return nil
}

// loadPersonalAccount checks only the form of an account, because it outlives the signed request
// that allocated it. checkAccountNames verifies its name.
func (r *restorer) loadPersonalAccount(row *fleet.PersonalAccount) error {
	s := r.step
	if s.Features() < entry.Level7 {
		return entry.ErrPersonalAccountLevel
	}
	if s.PersonalAccount(row.Owner) != nil || s.HasAccountName(row.Name) || s.HasAccountUID(row.UID) {
		return errDuplicateRow
	}
	if err := accountname.Check(*row); err != nil {
		return err
	}
	s.PutPersonalAccount(row)
	return nil
}

// checkPersonalAccounts rejects a snapshot that changes an account or a grant that this replica knows.
func (r *restorer) checkPersonalAccounts() error {
	for _, known := range r.old.PersonalAccounts() {
		if row := r.step.PersonalAccount(known.Owner); row == nil || *row != *known {
			return fmt.Errorf("the snapshot omits or changes the personal account %s", known.Name)
		}
	}

	for _, known := range r.old.AllCommands() {
		row := r.step.Command(known.ID)
		if row == nil || row.Personal == nil {
			continue
		}
		if known.Personal == nil || known.Personal.Digest() != row.Personal.Digest() {
			return fmt.Errorf("the personal account of session %s differs from this replica's", row.ID)
		}
	}
	return nil
}

// checkStoredGrant verifies the grant of a command that this replica has not applied: the account
// must belong to the sender, c.by, and their permissions at the time, c.may, must give its groups.
func (c *confinement) checkStoredGrant(request *state.Request) error {
	cmd := c.Command(fleet.CommandID(request.Object))
	if request.Kind != entry.KindSendCommand || cmd == nil || cmd.Personal == nil {
		return nil
	}

	person, err := c.AccountHolder(c.by, request.Stamp)
	if err != nil {
		return err
	}
	account := c.PersonalAccount(accountname.OwnerOf(person))
	if account == nil || *account != cmd.Personal.Account {
		return fmt.Errorf("the personal account %.40q does not belong to %s", cmd.Personal.Account.Name, person.Name)
	}

	for _, id := range cmd.Targets {
		host := c.past(id) // with the labels that it may have had at the time of the request
		if group := c.may.MissingGroup(*host, cmd.Personal.Groups); group != "" {
			return fmt.Errorf("the roles of %s do not give the group %s", c.by.Name, group)
		}
	}
	return nil
}
