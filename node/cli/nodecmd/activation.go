package nodecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/credentials"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// Limits of one activation.
const (
	maxExpires         = 30 * 24 * time.Hour
	maxActivationHosts = 1000
)

// ActivationCommand returns "fleet activation".
func ActivationCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(activationSource.Complete, "ACTIVATION")
	return &cli.Command{
		Name: "activation", Aliases: []string{"activations"}, Category: cmdenv.CategoryNouns, Usage: "manage activations, which let hosts join",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "create", Usage: "create an activation and print its join token",
				Description: `Create an activation and print its join token, once. Anyone with the token can enroll
up to --limit hosts until it expires. The hosts get the activation's labels. If you use
a login or a lease, the token ends with it, also when you log out.

With --script, print a shell script instead. It downloads fleet from a voter, verifies
its SHA-256 and joins, and retries while the voters are unreachable.

With --replaces, the one host that joins takes over the name and labels of NODE.
NODE is removed at that moment, as by "fleet node rm", and its history stays under
its old ID. Voters cannot be replaced this way. --replaces also requires the
DeregisterManagedInstance permission.

Examples:
  fleet activation create --limit 2 --label env=prod --token-file t
  fleet activation create --expires 2h --name web3
  fleet activation create --script | ssh web3 sudo sh
  fleet activation create --replaces web7 --token-file t` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{
					opt.Limit.Default(1).Define("allow `N` hosts to join, 1 to 1000 (default 1)"),
					opt.Expires.Default("24h").Define("expire after `DURATION`, at most 30d (default 24h)"),
					cmdenv.Opt.Label.Define("give each host the label `KEY=VALUE`; may be repeated", "l"),
					opt.Name.Define("default `NAME` for a host that joins without one"),
					opt.Replaces.Define("replace `NODE` with the host that joins; NODE is then removed"),
					opt.Description.Define("description `TEXT` for the activation"),
					opt.Address.Define("`ADDRESS` (DNS name or IP, optional :PORT) for joining hosts to contact instead of the voters' addresses; may be repeated"),
					opt.TokenFile.Define("write the token to a new `FILE` instead of stdout"),
					opt.Script.Define("print a script that installs fleet and joins, for example for cloud-init"),
					opt.Binary.Define("let the script install this `FILE` on its architecture; a host must already run it; may be repeated"),
				}, cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.NoArgs, cmdenv.WithFormatCheck(activationCreate)),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list activations",
				Description: `EXPIRES is "stopped" if hosts cannot join for another reason than the activation's own
expiry or limit, such as the end of its creator's login. "fleet activation show" has it.

Example:
  fleet activation ls` + cmdenv.RequestExits,
				Flags: cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(activationLs)),
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "ACTIVATION", Usage: "show an activation",
				Description: `Example:
  fleet activation show 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b` + cmdenv.RequestExits,
				Flags: cmdenv.ReadFlags(),
			}, cmdenv.OneArg, activationShow),
			env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "ACTIVATION...",
				Usage: "revoke activations; hosts that already joined stay",
				Description: `Example:
  fleet activation rm 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.MinArgs(1), ActivationRm),
		},
	}
}

func activationCreate(env *cmdenv.Env, c *cli.Context) error {
	if cmdenv.Opt.Output.Get(c) == cmdenv.FormName && opt.TokenFile.Get(c) == "" {
		return cmdenv.Usagef("-o name requires --token-file: it prints only the activation ID, so the token would be lost").
			WithHint("save the token with --token-file FILE, or print both with -o json")
	}
	if err := checkScriptFlags(c); err != nil {
		return err
	}
	o, err := activationOptions(c)
	if err != nil {
		return err
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()

	if o.TokenFile == "" {
		if err := env.MakeOutputPrivate(); err != nil {
			return err
		}
	}
	if opt.Script.Get(c) {
		return createJoinScript(env, c, api, *o)
	}
	made, err := access.CreateActivation(c.Context, api, *o)
	if err != nil {
		return err
	}

	noteActivation(env, made)
	return printActivation(env, c, made.Token, o.TokenFile)
}

func noteActivation(env *cmdenv.Env, made *access.Activation) {
	if made.Existed {
		env.Say("nothing to do: the activation already exists")
	} else if n := made.Replaces; n != nil {
		env.Say(fmt.Sprintf("the host that joins with this token replaces %s (%s), which is then removed from the fleet", n.Name, n.InstanceId))
	}
	if note := made.EndNote(); note != "" {
		env.Notes([]string{note})
	}
}

func activationOptions(c *cli.Context) (*access.ActivationOptions, error) {
	expires, err := opt.Expires.Duration(c)
	if err != nil {
		return nil, err
	}
	if expires > maxExpires {
		return nil, cmdenv.Usagef("--expires %s exceeds the maximum of 30d", opt.Expires.Get(c))
	}

	limit := opt.Limit.Get(c)
	if limit < 1 || limit > maxActivationHosts {
		return nil, cmdenv.Usagef("invalid --limit %d: expected 1 to 1000", limit)
	}
	if opt.Replaces.IsSet(c) {
		if opt.Replaces.Get(c) == "" {
			return nil, cmdenv.Usagef("--replaces requires a host")
		}
		if limit != 1 {
			return nil, cmdenv.Usagef("--limit %d cannot be used with --replaces: exactly one host can be the replacement", limit)
		}
		if len(cmdenv.Opt.Label.Get(c)) > 0 || opt.Name.Get(c) != "" {
			return nil, cmdenv.Usagef("--label and --name cannot be used with --replaces: the new host inherits the old host's name and labels")
		}
	}

	o := &access.ActivationOptions{
		Limit:       limit,
		Name:        opt.Name.Get(c),
		Description: opt.Description.Get(c),
		Lifetime:    expires,
		Replaces:    opt.Replaces.Get(c),
		TokenFile:   opt.TokenFile.Get(c),
	}
	if o.Labels, err = access.ParseLabels(cmdenv.Opt.Label.Get(c)); err != nil {
		return nil, err
	}

	addresses := operator.SplitCommas(opt.Address.Get(c))
	if len(addresses) > access.MaxTokenAddresses {
		return nil, cmdenv.Usagef("too many addresses (%d): a join token holds at most %d", len(addresses), access.MaxTokenAddresses)
	}
	o.Addresses, err = credentials.ParseAddresses("--address", addresses)
	return o, err
}

// activationResult is what activation create prints as JSON.
type activationResult struct {
	ActivationId string `json:"ActivationId"`
	Token        string `json:"Token,omitempty"` // absent when it went to a file
	TokenFile    string `json:"TokenFile,omitempty"`
}

func printActivation(env *cmdenv.Env, c *cli.Context, token identity.JoinToken, path string) error {
	r := activationResult{ActivationId: string(token.Activation), TokenFile: path}
	if path == "" {
		r.Token = token.Encode()
	}

	return env.Print(c, cmdenv.Result{Value: r, Names: []string{r.ActivationId}, Table: func(w io.Writer) {
		if path == "" {
			fmt.Fprintln(w, r.Token)
			env.Tellf("created activation %s; the token is not shown again. Run this on the host and enter the token:\n"+
				"  fleet join\n", r.ActivationId)
			return
		}
		fmt.Fprintln(w, r.ActivationId)
		env.Tellf("token written to %s. Copy it to the host and run:\n  fleet join --token-file %s\n", path, filepath.Base(path))
	}})
}

func activationLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := access.Activations(c.Context, api)
	if err != nil {
		return err
	}

	ids := operator.Map(all, func(a ssm.Activation) string { return a.ActivationId })
	t := display.NewTable("ACTIVATION", "USED", "EXPIRES", "BY", "NAME", "LABELS", "REPLACES", "DESCRIPTION")
	for _, a := range all {
		t.Add(a.ActivationId, usedText(a), expiry(env.FleetNow(api), a), a.Operator, a.DefaultInstanceName,
			display.LabelText(labelsOf(a.Tags)), cmdenv.FirstOf(a.ReplacesName, a.Replaces), a.Description)
	}
	return env.Print(c, cmdenv.Result{Value: ssm.DescribeActivationsResult{ActivationList: all}, Names: ids, Table: t.Write})
}

func usedText(a ssm.Activation) string {
	return fmt.Sprintf("%d/%d", a.RegistrationsCount, a.RegistrationLimit)
}

func labelsOf(tags []ssm.Tag) map[string]string {
	labels := map[string]string{}
	for _, tag := range tags {
		labels[tag.Key] = tag.Value
	}
	return labels
}

func activationShow(env *cmdenv.Env, c *cli.Context) error {
	id, err := fleet.ParseActivationID(c.Args().First())
	if err != nil {
		return err
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()

	var page ssm.DescribeActivationsResult
	err = ops.DescribeActivations.Call(c.Context, api, ssm.DescribeActivationsRequest{
		Filters: []ssm.DescribeActivationsFilter{{FilterKey: "ActivationIds", FilterValues: []string{string(id)}}},
	}, &page)
	if err != nil {
		return err
	}
	if len(page.ActivationList) != 1 {
		return fleet.Errorf(fleet.NotFound, "activation %s not found", id).
			WithHint("it may have been revoked; list them with: fleet activation ls")
	}

	a := page.ActivationList[0]
	return env.Print(c, cmdenv.Result{Value: a, Names: []string{a.ActivationId}, Table: func(w io.Writer) {
		replaces := a.Replaces
		if a.ReplacesName != "" {
			replaces = fmt.Sprintf("%s (%s)", a.ReplacesName, a.Replaces)
		}
		display.WriteProperties(w,
			"activation", a.ActivationId,
			"used", usedText(a),
			"created", display.Date(fleet.Instant(a.CreatedDate)),
			"by", a.Operator,
			"expires", display.Date(fleet.Instant(a.ExpirationDate))+", "+expiry(env.FleetNow(api), a),
			"ends with", a.EndsWith,
			"problem", a.Problem,
			"name", a.DefaultInstanceName,
			"labels", display.LabelText(labelsOf(a.Tags)),
			"replaces", replaces,
			"description", a.Description)
	}})
}

// expiry formats the time until an activation expires. The server's Expired flag overrides the
// local clock.
func expiry(now time.Time, a ssm.Activation) string {
	if a.Problem != "" {
		return "stopped"
	}
	if a.Expired {
		return "expired"
	}
	return display.Until(now, fleet.Instant(a.ExpirationDate))
}

// revokedActivations is the JSON output of "activation rm".
type revokedActivations struct {
	ActivationIds []string `json:"ActivationIds"`
}

func (r revokedActivations) write(w io.Writer) {
	for _, id := range r.ActivationIds {
		fmt.Fprintf(w, "activation %s ended\n", id)
	}
}

// ActivationRm revokes the activations that the arguments name.
func ActivationRm(env *cmdenv.Env, c *cli.Context) error {
	for _, id := range c.Args().Slice() {
		if _, err := fleet.ParseActivationID(id); err != nil {
			return err
		}
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()

	// This first pass revokes nothing. With the context from Rehearse, the client only collects the
	// requests, so that their combined consequences are shown before the first one is sent.
	proposeAll := func(ctx context.Context) (err error) {
		for _, id := range c.Args().Slice() {
			err = errors.Join(err, access.RevokeActivation(ctx, api, id))
		}
		return err
	}
	if err := cmdenv.Rehearse(c, api, proposeAll); err != nil {
		return err
	}

	revoked := revokedActivations{ActivationIds: []string{}}
	for _, id := range c.Args().Slice() {
		err := access.RevokeActivation(c.Context, api, id)
		if fleet.KindOf(err) == fleet.NotFound {
			_ = env.IgnoreNotFound(err) // prints the note
			continue
		}
		if err != nil {
			revoked.write(env.Err) // report those revoked before the error
			return err
		}
		revoked.ActivationIds = append(revoked.ActivationIds, id)
	}
	return env.Print(c, cmdenv.Result{Value: revoked, Names: revoked.ActivationIds, Table: revoked.write})
}

var activationSource = cmdenv.Source{Key: "activations", Valid: cmdenv.ValidatorFor(fleet.ParseActivationID), Ask: activationCompletions}

func activationCompletions(ctx context.Context, api *client.Client) (all []string, _ error) {
	var r ssm.DescribeActivationsResult
	err := ops.DescribeActivations.Call(ctx, api, ssm.DescribeActivationsRequest{}, &r)
	for _, v := range r.ActivationList {
		all = append(all, cmdenv.WithDescription(v.ActivationId, v.Description))
	}
	return all, err
}
