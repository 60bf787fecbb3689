// Package review answers who can run something on a host, and what revoking someone leaves behind.
// It evaluates the same rules that the voters enforce, and enforces nothing itself.
//
// A review has two steps. NewAccess lists every identity that can act now (a holder), and each
// route by which it can run something (a way). Access.To then selects the ways that reach one host.
// For example, a role for the hosts labeled tier=web is a direct way to those hosts. If its holder
// may also change labels, it is an indirect way to other hosts.
//
// History applies the same steps to each part of a past period.
package review

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/lib/personname"
	"fleet/node/spec/policy"
	"fleet/raftfsm/state"
)

// Access holds every way in which someone can reach a host, in one state of the fleet.
type Access struct {
	view state.View
	in   engine.Input
	at   int64 // the time of the roles' approvers, or state.Present
	ways []way

	lastFilter accountFilter // a review asks about the same account for each host
}

// host is a host with what roles need to know about it.
type host struct {
	*fleet.Node
	voter    bool
	eligible bool // it is a standby for the voters
}

// A way is one route to hosts, such as a role or a runbook. It yields a row for each host that it reaches.
type way struct {
	row     fleet.HostAccess
	holder  *holder
	reaches func(host) bool

	indirect bool // the holder must first change something, or start stored work such as a runbook
}

// holder is a key that works now, or any member of a provider's group.
type holder struct {
	*fleet.Operator
	may *policy.Permissions // what its roles and permissions allow
	row fleet.HostAccess    // with the fields that all of its ways share
}

// NewAccess collects the ways at the time in.Stamp. in.Eligible lists the standby hosts for voters.
func NewAccess(v state.View, in engine.Input) *Access {
	a := &Access{view: v, in: in, at: state.Present}
	holders := a.holders()
	for _, h := range holders {
		a.addGrants(h)
	}
	a.addStoredWork(holders)
	slices.SortStableFunc(a.ways, func(x, y way) int { return cmp.Compare(x.row.Who, y.row.Who) })
	a.ways = append(a.ways, rootKeyWay())
	return a
}

func rootKeyWay() way {
	row := fleet.HostAccess{
		Who:    fleet.RootOperator,
		Kind:   fleet.WhoRootKey,
		Allows: fleet.AllowsAnything,
		Via:    fleet.ViaKey,
		How:    "emergency access",
	}
	everyHost := func(host) bool { return true }
	return way{row: row, reaches: everyHost}
}

// To lists who can reach a host as an account, or as any account if that is empty.
func (a *Access) To(n *fleet.Node, account string) []fleet.HostAccess {
	target := host{Node: n, voter: a.view.Trust().HasVoter(n.ID), eligible: slices.Contains(a.in.Eligible, n.ID)}
	return rowsForHost(n, waysTo(a.ways, target, a.filterFor(account)))
}

// waysTo selects the ways that reach a host as an account. If someone can already run anything there
// without an approval, their indirect ways add nothing and are left out.
func waysTo(ways []way, target host, account accountFilter) []*way {
	var found []*way
	unlimited := map[*holder]bool{}
	for i := range ways {
		w := &ways[i]
		if !account.matches(w) || !w.reaches(target) {
			continue
		}
		found = append(found, w)
		if w.isUnlimited() {
			unlimited[w.holder] = true
		}
	}

	redundant := func(w *way) bool { return w.indirect && unlimited[w.holder] }
	return slices.DeleteFunc(found, redundant)
}

// isUnlimited reports whether the way can run anything, with no preparation or approval.
func (w *way) isUnlimited() bool {
	return !w.indirect && w.row.Allows == fleet.AllowsAnything && w.row.Via != fleet.ViaApproval
}

// rowKey is the same for rows that would read the same, apart from their times.
type rowKey struct{ who, how, allows, accounts, groups string }

func (w *way) key() rowKey {
	return rowKey{w.row.Who, w.row.How, w.row.Allows, strings.Join(w.row.Accounts, ","), strings.Join(w.row.Groups, ",")}
}

// rowsForHost returns the rows of the ways to a host. Ways that would read the same, such as two
// logins of one person, share a row with the later expiry.
func rowsForHost(n *fleet.Node, ways []*way) (rows []fleet.HostAccess) {
	rowIndex := map[rowKey]int{}
	for _, w := range ways {
		key := w.key()
		if i, repeated := rowIndex[key]; repeated {
			rows[i].Until = max(rows[i].Until, w.row.Until)
			continue
		}

		row := w.row
		row.InstanceId = n.ID
		row.Host = n.Name
		rowIndex[key] = len(rows)
		rows = append(rows, row)
	}
	return rows
}

// holders returns the unexpired operators, leases (temporary keys) and provider groups. It leaves out
// service accounts, which act only through leases and stored work, such as runbooks.
func (a *Access) holders() (all []*holder) {
	add := func(o *fleet.Operator, row fleet.HostAccess) {
		if expired := o.Over(a.in.Stamp); !expired {
			row.Until = fleet.InstantOf(o.Until)
			all = append(all, &holder{Operator: o, may: policy.Of(o), row: row})
		}
	}

	for _, o := range a.view.Operators() {
		if !o.Service() {
			add(a.view.WithRules(o, state.Present), operatorRow(o))
		}
	}
	for _, l := range a.view.Leases() {
		// Principal fails for a lease that cannot be used now, which gives no access.
		if o, err := a.view.Principal(l.Name, l.Key.ID()); err == nil {
			add(o, leaseRow(a.view, l))
		}
	}
	for _, g := range Groups(a.view) {
		add(g.Member, g.row())
	}
	return all
}

func operatorRow(o *fleet.Operator) fleet.HostAccess {
	return fleet.HostAccess{Who: string(o.Name), Kind: fleet.WhoOperator, Via: fleet.ViaKey}
}

func leaseRow(v state.View, l *state.Lease) fleet.HostAccess {
	if l.Login != nil {
		return fleet.HostAccess{
			Who:  string(l.Name),
			User: personname.Real(l.Name, l.Login.User),
			Kind: fleet.WhoPerson,
			Via:  fleet.ViaLogin,
			How:  "logged in with the groups " + strings.Join(l.Login.Groups, ", "),
		}
	}

	row := fleet.HostAccess{Who: string(l.Parent), Kind: fleet.WhoOperator, Via: fleet.ViaLease, Lease: l.Name, How: "lease " + string(l.Name)}
	switch {
	case l.Creator != "": // only a service account's lease has a creator
		row.Kind = fleet.WhoService
		row.How += ", created by " + string(l.Creator)
	case l.Execution != "": // the lease results from an access request
		row.Via = fleet.ViaApproval
		row.How = "approved " + row.How
	}
	if parent := v.Lease(l.ParentKey); parent != nil && parent.Login != nil {
		row.Kind = fleet.WhoPerson
		row.User = personname.Real(parent.Name, parent.Login.User)
	}
	return row
}

// A Group is a group of an identity provider that has roles.
type Group struct {
	Name     string // GROUP@PROVIDER
	Provider string
	Member   *fleet.Operator // the login of someone who is only in this group
}

func (g Group) row() fleet.HostAccess {
	return fleet.HostAccess{Who: g.Name, Kind: fleet.WhoGroup, Via: fleet.ViaGroup, How: "after logging in"}
}

// Groups returns the mapped groups of all providers.
func Groups(v state.View) (all []Group) {
	providers := v.Providers()
	for _, name := range slices.Sorted(maps.Keys(providers)) {
		for _, g := range providers[name].Groups {
			all = append(all, groupAt(v, name, g, state.Present))
		}
	}
	return all
}

// groupAt returns a provider's group, with the rules that its roles had at a time.
func groupAt(v state.View, provider string, g fleet.GroupRoles, stamp int64) Group {
	member := &fleet.Operator{
		Name:   fleet.OperatorName(g.Group + "@" + provider),
		May:    permissionsOf(nil, g.Roles),
		Roles:  g.Roles,
		Parent: fleet.OperatorName(fleet.ProviderPrefix + provider),
		Login:  &fleet.Login{},
	}
	return Group{string(member.Name), provider, v.WithRules(member, stamp)}
}

// permissionsOf returns the value of fleet.Operator.May, which also stands for the role admin.
func permissionsOf(may, roles []string) []string {
	if slices.Contains(roles, policy.Admin) {
		return []string{policy.All}
	}
	return may
}

// forCommand describes a host for a command. Roles treat an eligible host as a voter.
func (h host) forCommand() policy.Host {
	return policy.Host{Labels: h.Labels, Voter: h.voter || h.eligible}
}

// addGrants adds the ways that a holder's own permissions provide.
func (a *Access) addGrants(h *holder) {
	for _, g := range h.may.Grants() {
		needsApproval := g.Locked
		if needsApproval && !canRequestApproval(h, &g) {
			continue
		}

		row := h.grantRow(&g)
		if needsApproval {
			row.Via = fleet.ViaApproval
			row.How = join(row.How, a.describeApproval(h, g.Role))
		}

		isCovered := func(target host) bool { return g.Covers(target.forCommand()) }
		a.ways = append(a.ways, way{row: row, holder: h, reaches: isCovered})

		// A grant that is limited to some labels reaches further if its holder may set those labels.
		if len(g.Labels) > 0 && h.may.Has(policy.ChangeAccessLabels) {
			a.addRelabeling(h, &g, row)
		}
	}
}

// grantRow describes what a grant allows, and which role or permission it comes from.
func (h *holder) grantRow(g *policy.Grant) fleet.HostAccess {
	row := h.row
	row.Role = g.Role
	row.Accounts = g.Accounts
	row.Groups = g.Groups
	row.Allows = describeAllowed(g)

	source := "role " + g.Role
	switch {
	case slices.Contains(h.Roles, policy.Admin):
		row.Role = policy.Admin
		source = "role " + policy.Admin
	case slices.Contains(h.May, policy.All):
		source = "all permissions"
	case g.Role == "":
		source = "permission " + g.Operation
	}
	row.How = join(source, row.How)
	return row
}

// describeApproval names those who must approve before a holder can use a role.
func (a *Access) describeApproval(h *holder, role string) string {
	approvers := a.view.ApproversAt(role, a.at)
	text := "after approval by " + strings.Join(approvers.From, ", ")
	if a.at == state.Present && engine.ApproversProblem(a.view, approvers, h.Person(), a.in.Stamp) != nil {
		text += ", too few of whom can answer now"
	}
	return text
}

// addRelabeling adds the indirect way to the hosts that a grant would cover if they had its labels.
// row describes the grant's direct way.
func (a *Access) addRelabeling(h *holder, g *policy.Grant, row fleet.HostAccess) {
	row.Via = fleet.ViaLabels
	row.How = join(row.How, "after changing the host's labels")
	reaches := func(target host) bool { return reachesByRelabeling(h, g, target) }
	a.ways = append(a.ways, way{row: row, holder: h, indirect: true, reaches: reaches})
}

// reachesByRelabeling reports whether a holder can give a host the labels that it lacks for a grant.
func reachesByRelabeling(h *holder, g *policy.Grant, target host) bool {
	current := target.forCommand()
	relabeled := policy.Host{Labels: g.Labels, Voter: current.Voter}
	if g.Covers(current) || !g.Covers(relabeled) {
		return false
	}

	forLabeling := &policy.Host{Name: target.Name, Labels: target.Labels, Voter: target.voter}
	return h.may.Allows(policy.Request{Operation: policy.AddTags, Host: forLabeling})
}

// canRequestApproval reports whether a holder can use a grant after an approval. A lease other than
// a login can ask only for a command, not for another lease with which to open a session.
func canRequestApproval(h *holder, g *policy.Grant) bool {
	isPlainLease := h.Parent != "" && h.Login == nil
	return !isPlainLease || g.Operation == policy.SendCommand
}

func describeAllowed(g *policy.Grant) string {
	switch {
	case len(g.Tunnels) > 0:
		return "tunnel to " + strings.Join(g.Tunnels, ", ")
	case g.Operation == policy.StartSession:
		return "shell"
	case len(g.Documents) > 0:
		return "document " + strings.Join(g.Documents, ", ")
	}
	return fleet.AllowsAnything
}

func join(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), "; ")
}
