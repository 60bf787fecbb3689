// Package accessterms reads the permissions, roles and expiry of an operator or lease from flags,
// and formats them for display.
package accessterms

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/spec/policy"
	"fleet/node/trust/authz"
)

// opt has the flags that this package reads or defines.
var opt = flagdef.Bind[struct {
	Admin flagdef.Bool

	May, Role flagdef.List

	Parent flagdef.String
}]()

// PermissionFlags returns the flags that set an operator's permissions. until is the usage
// text of --until.
func PermissionFlags(until string) []cli.Flag {
	return []cli.Flag{
		opt.Role.Define("assign `ROLE`; comma-separated or repeated"),
		opt.May.Define("`OPERATION` to allow; comma-separated or repeated"),
		opt.Admin.Define("grant all permissions"),
		cmdenv.Opt.Until.Define(until),
	}
}

// ReadPermissions reads --role, --may and --admin. At most one of the results is not empty.
func ReadPermissions(c *cli.Context) (may, roles []string, err error) {
	words := operator.SplitCommas(opt.May.Get(c))
	for _, role := range operator.SplitCommas(opt.Role.Get(c)) {
		if err := policy.CheckName(role); err != nil {
			return nil, nil, cmdenv.Usagef("%s", err)
		}
		if !slices.Contains(roles, role) {
			roles = append(roles, role)
		}
	}

	switch {
	case len(roles) > 0 && (len(words) > 0 || opt.Admin.Get(c)):
		return nil, nil, cmdenv.Usagef("--role cannot be used with --may or --admin").
			WithHint("put the additional permissions in a role: fleet role put --help")
	case len(roles) > 0:
		return []string{}, roles, nil
	case opt.Admin.Get(c) && len(words) > 0:
		return nil, nil, cmdenv.Usagef("--may cannot be used with --admin, which grants all permissions")
	case opt.Admin.Get(c):
		return []string{authz.All}, nil, nil
	}
	may, err = access.ParsePermissions(words)
	return may, nil, err
}

// LeaseFlags returns the flags that ReadLease reads.
func LeaseFlags() []cli.Flag {
	return append(PermissionFlags("expire at `DATE`: exactly after a duration such as 15m or 30d, at a time, or at the end of a day (required)"),
		opt.Parent.Define("make it depend on the service account `OPERATOR` instead of you"))
}

// ReadLease reads the name, permissions and expiry of a new lease.
func ReadLease(env *cmdenv.Env, c *cli.Context) (req fleet.CreateLeaseRequest, err error) {
	req.Name = c.Args().First()
	req.Parent = opt.Parent.Get(c)
	if _, err := fleet.ParseOperatorName(req.Parent); err != nil && opt.Parent.IsSet(c) {
		return req, cmdenv.Usagef("--parent: %s", err)
	}
	if _, err := fleet.ParseOperatorName(req.Name); err != nil {
		return req, cmdenv.Usagef("%s", err)
	}

	req.May, req.Roles, err = ReadPermissions(c)
	if err != nil {
		return req, err
	}
	switch {
	case len(req.May)+len(req.Roles) == 0:
		return req, cmdenv.Usagef("no permissions specified for %s", req.Name).WithHint("use --role NAME or --may OPERATION,...")
	case !cmdenv.Opt.Until.IsSet(c):
		return req, cmdenv.Usagef("--until is required").WithHint("for example --until 1h")
	}

	req.Until, err = cmdenv.ReadUntilFlag(c, env.Now())
	return req, err
}

// GrantText formats an operator's permissions for a table.
func GrantText(may []string) string {
	if slices.Contains(may, authz.All) {
		return "everything"
	}
	return strings.Join(may, " ")
}

// HeldText describes the roles, or else the permissions, of an operator or lease.
func HeldText(may, roles []string) string {
	switch {
	case len(roles) == 0 && slices.Contains(may, authz.All):
		return "has all permissions"
	case len(roles) == 0:
		return "may " + GrantText(may)
	case len(roles) == 1:
		return "has role " + roles[0]
	}
	return "has roles " + strings.Join(roles, " ")
}

// RuleSummary describes a rule of a role on one line.
func RuleSummary(r *fleet.AccessRule) string {
	var labels, documents []string
	if len(r.Labels) > 0 {
		labels = append(labels, display.LabelText(r.Labels))
	}
	if r.Voters {
		labels = append(labels, "(including voters)")
	}

	for _, d := range r.Documents {
		var parameters []string
		for _, name := range slices.Sorted(maps.Keys(d.Parameters)) {
			if values := d.Parameters[name]; len(values) > 0 {
				name += "=" + strings.Join(values, "|")
			}
			parameters = append(parameters, name)
		}
		documents = append(documents, fmt.Sprintf("%s (%s)", d.Name, cmdenv.FirstOf(strings.Join(parameters, " "), "no parameters")))
	}

	text := GrantText(r.Operations)
	limit := func(what string, values []string) {
		if len(values) > 0 {
			text += "; " + what + " " + strings.Join(values, " ")
		}
	}
	limit("hosts", labels)
	limit("documents", documents)
	limit("accounts", r.Accounts)
	limit("groups", r.Groups)
	limit("paths", r.Paths)
	limit("name prefixes", r.Prefixes)
	limit("only tunnels to", r.Tunnels)
	return text
}

// OriginRows are the properties that say where a lease came from. login may be nil.
func OriginRows(parent fleet.OperatorName, login *fleet.Login) []string {
	if login == nil {
		return []string{"parent", string(parent)}
	}
	rows := []string{"provider", login.Provider, "user", login.User, "subject", login.Subject}
	if !strings.HasPrefix(string(parent), fleet.ProviderPrefix) {
		rows = append(rows, "parent", string(parent))
	}
	return rows
}
