package review

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/accountname"
	"fleet/raftfsm/state"
)

// An accountFilter selects the ways that can run something as one account. The zero value selects all.
type accountFilter struct {
	name string

	// owners has the Who of the person whose personal account has that name. Rules call it only fleet.Personal.
	owners map[string]bool
}

func newAccountFilter(name string) accountFilter {
	return accountFilter{name: name, owners: map[string]bool{}}
}

// addOwners looks for the account's owner among the holders of some ways. A lease has its parent's Who.
func (f accountFilter) addOwners(v state.View, ways []way) {
	if !v.HasAccountName(f.name) {
		return
	}
	for _, w := range ways {
		if w.holder == nil || w.holder.Operator == nil {
			continue // the root key, or a trigger
		}
		if own := v.PersonalAccount(accountname.OwnerOf(w.holder.Operator)); own != nil && own.Name == f.name {
			f.owners[w.row.Who] = true
		}
	}
}

func (f accountFilter) matches(w *way) bool {
	anyAccount := f.name == "" || len(w.row.Accounts) == 0
	mayBecomeRoot := f.name == "root" && len(w.row.Groups) > 0 // any Unix group could grant sudo
	isOwn := f.owners[w.row.Who] && slices.Contains(w.row.Accounts, fleet.Personal)
	return anyAccount || mayBecomeRoot || isOwn || slices.Contains(w.row.Accounts, f.name)
}

func (a *Access) filterFor(account string) accountFilter {
	if a.lastFilter.name != account {
		a.lastFilter = newAccountFilter(account)
		a.lastFilter.addOwners(a.view, a.ways)
	}
	return a.lastFilter
}
