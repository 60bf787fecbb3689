// Package bundlecmd has the commands for bundles and package snapshots.
package bundlecmd

import (
	"errors"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/operator/snapshots"
	"fleet/node/operator/stores"
	"fleet/node/operator/targets"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/snapshot"
)

// opt has the flags of this package.
var opt = flagdef.Bind[struct {
	Full, KnownOnly, NoRequest, Packages, Remove, Strict, WithArf flagdef.Bool

	Add, Label, Store                                      flagdef.List
	Advisories, After, Allow, Binary, Mirror, Signer, Skip flagdef.Raw

	Folder, From, Key, MaxAge, Name, Request, Since flagdef.String
}]()

const someExits = `

Exit codes: 0 success, 1 request failed, 2 some hosts were skipped, 3 no quorum,
4 permission denied, 64 usage error`

func exportFlags() []cli.Flag {
	return []cli.Flag{
		opt.Add.Define("also download `PACKAGE` or PACKAGE=VERSION, and its dependencies; comma-separated"),
		opt.Mirror.Define("download a repository from a mirror: `URL=OTHER_URL`, or ID=URL for dnf; repeatable"),
		opt.Skip.Define("omit the repository with this `URL` or dnf ID; repeatable"),
		opt.Allow.Define("read repositories below `URL` although the downloading machine does not have them; repeatable"),
		opt.KnownOnly.Define("fail if hosts name any other repository, even on a terminal, where the default is to ask"),
	}
}

func exportOptions(c *cli.Context) (o exportspec.ExportOptions, err error) {
	o = exportspec.ExportOptions{
		Add:     opt.Add.Get(c),
		Skip:    opt.Skip.Get(c),
		Mirrors: map[string]string{},
		Allow:   opt.Allow.Get(c),
	}

	for _, url := range o.Allow {
		if !strings.Contains(url, ":/") {
			return o, cmdenv.Usagef("invalid --allow %q: expected a URL, such as https://packages.example.org", url)
		}
	}
	for _, pair := range opt.Mirror.Get(c) {
		from, to, _ := strings.Cut(pair, "=")
		if from == "" || !strings.Contains(to, ":/") || strings.ContainsAny(to, "@ \t\r\n\"") {
			return o, cmdenv.Usagef("invalid --mirror: expected URL=OTHER_URL, without a user or password").
				WithHint("configure credentials in apt or dnf on the machine that downloads")
		}
		o.Mirrors[from] = to
	}

	if len(o.Add) > 0 {
		if _, err := patchspec.ParseNames(patchspec.Present, o.Add); err != nil {
			return o, cmdenv.Usagef("%v", err)
		}
	}
	if err := snapshot.CheckSkip(o.Skip); err != nil {
		return o, cmdenv.Usagef("%v", err)
	}
	for _, entry := range o.Skip {
		if above := exportspec.BeforeToken(entry); above != entry {
			return o, cmdenv.Usagef("invalid --skip: the URL seems to contain a token, which would be stored in the result").
				WithHint("use the repository's ID for dnf, or: --skip %s", above)
		}
	}
	return o, nil
}

// exportAfterAsking runs an export. On a terminal, it asks before the export reads a repository
// that the downloading machine does not have. endProgress clears the progress display.
func exportAfterAsking(
	env *cmdenv.Env, c *cli.Context, o exportspec.ExportOptions, endProgress func(), export func(exportspec.ExportOptions) error,
) error {
	err := export(o)
	unfamiliar, ok := errors.AsType[*exportspec.UnfamiliarError](err)
	if !ok || !env.InTTY || opt.KnownOnly.Get(c) {
		return err
	}

	endProgress()
	env.Say("hosts name these repositories, which the downloading machine does not have:")
	for _, url := range unfamiliar.URLs {
		env.Say("  " + url)
	}
	if err := env.Confirm("Read them? (--allow URL approves one in advance)"); err != nil {
		return err
	}

	o.AllowAll = true // the request is the same, so it has no others
	return export(o)
}

func storeFlags() []cli.Flag {
	return []cli.Flag{
		opt.Store.Define("store the files on the hosts in `SET`; \"voters\" selects the voters"),
		opt.MaxAge.Define("report patch compliance as unknown once the snapshot is older than `DURATION`, in whole days"),
	}
}

// storeOptions reads storeFlags. It also returns a function that ends the progress display.
func storeOptions(env *cmdenv.Env, c *cli.Context) (o snapshots.Options, done func(), err error) {
	o = snapshots.Options{Transfer: stores.Transfer{Dial: env.Dial, Now: env.Now}}
	o.Progress, done = env.Progress()
	o.MaxAgeDays, err = opt.MaxAge.Days(c, snapshot.MaxMaxAgeDays)
	if err != nil {
		return o, done, err
	}
	if !opt.Store.IsSet(c) {
		return o, done, nil
	}

	o.Stores, err = cmdenv.HostSets(opt.Store.Get(c))
	if err != nil {
		return o, done, err
	}
	if strings.TrimSpace(strings.Join(o.Stores, "")) == "" {
		return o, done, cmdenv.Usagef("--store is empty")
	}
	return o, done, nil
}

// checkNames reports an invalid name of a snapshot, label or signer as a usage error.
func checkNames(names ...string) error {
	for _, name := range names {
		if err := snapshot.CheckName(name); err != nil {
			return cmdenv.Usagef("%v", err)
		}
	}
	return nil
}

func warn(env *cmdenv.Env, texts []string) {
	for _, text := range texts {
		env.Say("warning: " + text)
	}
}

// collect asks the selected hosts, or by default all, to describe their packages.
func collect(env *cmdenv.Env, c *cli.Context, api *client.Client) (*snapshots.Collected, error) {
	if !cmdenv.SelectsHosts(c) {
		if err := c.Set(cmdenv.Opt.All.Name, "true"); err != nil {
			return nil, err
		}
	}
	selector, err := cmdenv.ReadSelection(c)
	if err != nil {
		return nil, err
	}
	return collectFrom(env, c, api, selector)
}

// collectFrom asks some hosts to describe their packages, and prints the warnings.
func collectFrom(env *cmdenv.Env, c *cli.Context, api *client.Client, selector targets.Selector) (*snapshots.Collected, error) {
	permission, err := snapshots.Permission()
	if err != nil {
		return nil, err
	}
	selector.For = permission

	hosts, err := targets.Resolve(c.Context, api, selector)
	if err != nil {
		return nil, err
	}
	env.Notes(hosts.Notes)
	if err := hosts.Require(); err != nil {
		return nil, err
	}

	request, err := snapshots.Collect(c.Context, api, hosts.Nodes, env.Now())
	if err != nil {
		return nil, err
	}

	warn(env, request.Warnings)
	for _, text := range request.LeftOut {
		env.Say("warning: left out " + text)
	}
	return request, nil
}

func exitFor(request *snapshots.Collected) error {
	if len(request.LeftOut) > 0 {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return nil
}

func size(bytes int64) string { return display.Size(uint64(bytes)) }
