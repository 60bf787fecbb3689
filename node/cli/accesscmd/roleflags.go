package accesscmd

// This file defines the flags of "fleet role put", checks their combination, and applies them to a
// role. A role is a list of rules, each of which allows operations within limits such as host labels.

import (
	"errors"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
)

func rolePutFlags() []cli.Flag {
	return []cli.Flag{
		// The source of the rules.
		opt.May.Define("allow `OPERATION`; comma-separated or repeated"),
		opt.From.Define("copy the rules of `ROLE`, and add the limits"),
		opt.File.Define("read the role from `FILE`; - is stdin", "f"),
		opt.Refresh.Define("pin the current versions of the role's documents"),

		// Limits.
		cmdenv.Opt.Label.Define("limit to hosts with the label `KEY=VALUE`, except voters; KEY=A,B matches either; if repeated, all must match", "l"),
		opt.Voters.Define("include the voters that have the labels"),
		opt.DocumentList.Define("limit commands to the document `NAME` or NAME:VERSION; repeatable"),
		opt.Parameter.Define("restrict a document parameter to `NAME=VALUE`, or allow any value with NAME; repeatable", "param"),
		opt.AccountList.Define("limit commands and sessions to the account `USER` on the host; repeatable"),
		opt.Group.Define("with --account +personal, add each person's account to the host's group `NAME`; repeatable"),
		opt.Path.Define("cover the stored parameters at or below the path `NAME`, such as /web; repeatable"),
		opt.AddPath.Define("also allow reading the stored parameters at or below the path `NAME`; repeatable"),
		opt.Prefix.Define("limit changes of documents, packages, saved targets and rules to names that start with `TEXT`; repeatable"),
		opt.TunnelList.Define("limit sessions to tunnels to `HOST:PORT` or a socket's path; repeatable"),
		opt.MaxDuration.Define("limit leases and logins with the role to `DURATION`; \"none\" removes the limit"),
		opt.KillAtExpiry.Define("kill the processes of open sessions at expiry and logout, instead of hanging up"),

		// Approval.
		opt.Approver.Define("require approval by `OPERATOR`, or by the holders of role:ROLE; comma-separated or repeated"),
		opt.Approvals.Default(1).Define("require `N` different approvers to agree (default 1)"),
		opt.NoApprovers.Define("remove the approvers, so that holders can use the role at any time"),

		opt.Description.Define("describe the role with `TEXT`"),
	}
}

// givenFlags returns the names of those flags that are set.
func givenFlags(c *cli.Context, flags ...flagdef.Flag) []string {
	return slices.DeleteFunc(flagdef.Names(flags...), func(name string) bool { return !c.IsSet(name) })
}

// checkRoleFlags rejects flags that contradict each other. A role's rules come from exactly one
// source, which other flags then limit. --merge, and --refresh alone, use the stored role.
func checkRoleFlags(c *cli.Context) error {
	sources := givenFlags(c, opt.May, opt.From, opt.File)
	limits := givenFlags(c, cmdenv.Opt.Label, opt.Voters, opt.DocumentList, opt.AccountList, opt.Group, opt.Path, opt.Prefix,
		opt.Approver, opt.Approvals, opt.NoApprovers, opt.TunnelList, opt.MaxDuration, opt.KillAtExpiry, opt.AddPath)
	approverSources := givenFlags(c, opt.File, opt.Approver, opt.Approvals)
	onlyRefresh := opt.Refresh.Get(c) && len(limits) == 0
	merges := defverbs.Opt.Merge.Get(c)
	limitsCommands := merges || flagdef.AnySet(c, opt.DocumentList, opt.AccountList)

	switch {
	case len(sources) > 1:
		return cmdenv.Usagef("--%s cannot be used with --%s", sources[0], sources[1])
	case len(sources) == 0 && !onlyRefresh && !merges:
		return errNoRules()
	case merges && flagdef.AnySet(c, opt.From, opt.File):
		return cmdenv.Usagef("--merge cannot be used with --%s, which replaces the rules", sources[0])
	case opt.NoApprovers.Get(c) && len(approverSources) > 0:
		return cmdenv.Usagef("--no-approvers cannot be used with --%s", approverSources[0])
	case opt.File.IsSet(c) && len(limits) > 0:
		return cmdenv.Usagef("--%s cannot be used with --file", limits[0]).WithHint("add it to the file")
	case opt.May.IsSet(c) && opt.Refresh.Get(c) && !merges:
		return cmdenv.Usagef("--refresh cannot be used with --may, which always pins the current versions")
	case opt.May.IsSet(c) && opt.Parameter.IsSet(c) && !limitsCommands:
		return cmdenv.Usagef("--parameter requires --document").WithHint("for stored parameters, use --path")
	}
	return nil
}

func errNoRules() error {
	return cmdenv.Usagef("specify what the role allows with --may, --from or --file").WithHint("to change a stored role, add --merge")
}

// changeRole is defverbs.Edit.Apply for a role that is not copied. The limits of the flags replace the role's own.
func changeRole(c *cli.Context, role *fleet.AccessRole) error {
	if opt.May.IsSet(c) {
		if err := access.SetOperations(role, opt.May.Get(c)); err != nil {
			return err
		}
	}
	if len(role.Rules) == 0 {
		return errNoRules()
	}

	if opt.Voters.IsSet(c) {
		for i := range role.Rules {
			role.Rules[i].Voters = false
		}
	}
	return applyRoleFlags(c, role, func(l access.Limits, role *fleet.AccessRole) error { return l.Replace(role, opt.Parameter.Get(c)) })
}

// narrowRole applies the flags to a copied role. Their limits add to the role's own.
func narrowRole(c *cli.Context, role *fleet.AccessRole) error {
	return applyRoleFlags(c, role, access.Limits.Apply)
}

// applyRoleFlags applies the flags to a role and checks the result.
func applyRoleFlags(c *cli.Context, role *fleet.AccessRole, applyLimits func(access.Limits, *fleet.AccessRole) error) error {
	if err := applyTerms(c, role); err != nil {
		return err
	}

	limits := access.Limits{
		Labels:    cmdenv.Opt.Label.Get(c),
		Voters:    opt.Voters.Get(c),
		Documents: opt.DocumentList.Get(c),
		Accounts:  opt.AccountList.Get(c),
		Paths:     opt.Path.Get(c),
		Prefixes:  opt.Prefix.Get(c),
		Tunnels:   opt.TunnelList.Get(c),
	}
	if err := applyLimits(limits, role); err != nil {
		return asRoleFlags(err)
	}
	access.AllowReading(role, opt.AddPath.Get(c))
	if err := access.SetGroups(role, opt.Group.Get(c)); err != nil {
		return asRoleFlags(err)
	}
	return asRoleFlags(access.NormalizeRole(c.Args().First(), role))
}

// applyTerms applies the flags that do not concern the rules.
func applyTerms(c *cli.Context, role *fleet.AccessRole) error {
	opt.Description.Update(c, &role.Description)
	if opt.MaxDuration.IsSet(c) {
		role.MaxDuration = opt.MaxDuration.Get(c)
		if strings.EqualFold(role.MaxDuration, "none") {
			role.MaxDuration = ""
		}
	}
	opt.KillAtExpiry.Update(c, &role.KillAtExpiry)
	return applyApproverFlags(c, role)
}

// applyApproverFlags changes a role's approvers. New approvers keep the required number of approvals,
// unless --approvals is set too.
func applyApproverFlags(c *cli.Context, role *fleet.AccessRole) error {
	if opt.NoApprovers.Get(c) {
		role.Approvers = nil
	}
	if opt.Approver.IsSet(c) {
		required := 1
		if role.Approvers != nil {
			required = role.Approvers.Required
		}
		role.Approvers = &fleet.Approvers{From: opt.Approver.Get(c), Required: required}
	}
	if opt.Approvals.IsSet(c) {
		if role.Approvers == nil {
			return cmdenv.Usagef("--approvals requires --approver")
		}
		role.Approvers.Required = opt.Approvals.Get(c)
	}
	return nil
}

var (
	// roleField matches possible field names in an error message. It matches a quoted value as a
	// whole, so that words inside it are not replaced.
	roleField      = cmdenv.OnFirstUse(`"[^"]*"|the Voters setting|\w+`)
	roleFieldFlags = map[string]string{
		"Operations":         "--may",
		"Labels":             "--label",
		"the Voters setting": "--voters",
		"Documents":          "--document",
		"Accounts":           "--account",
		"Groups":             "--group",
		"Paths":              "--path",
		"Prefixes":           "--prefix",
		"Tunnels":            "--tunnel",
		"MaxDuration":        "--max-duration",
	}
)

// asRoleFlags rewrites an error about a rule's fields in terms of the flags. For example, it turns
// Labels into --label. It also drops the prefix "rule 1: ", because the flags define only one rule.
func asRoleFlags(err error) error {
	usage, ok := errors.AsType[*operator.UsageError](err)
	if !ok {
		return err
	}

	message := strings.TrimPrefix(usage.Message, "rule 1: ")
	message = roleField().ReplaceAllStringFunc(message, func(field string) string {
		return cmdenv.FirstOf(roleFieldFlags[field], field)
	})
	return &operator.UsageError{Message: message, Hint: usage.Hint}
}
