package commandcmd

// This file reads the arguments and flags of "fleet cp". A remote argument has the form SET:PATH,
// where SET selects hosts, as in "web[01-50]:/srv". SET is empty if flags select them instead.

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/operator"
	"fleet/node/operator/copying"
	"fleet/node/operator/run"
	"fleet/node/protocol/filecopy"
)

var (
	nodeRange    = cmdenv.OnFirstUse(`\[[0-9,/-]+\]`)                                  // may have a step, as in web[1-9/2]
	absolutePath = cmdenv.OnFirstUse(`^(/|[A-Za-z]:[/\\])`)                            // on Unix or Windows
	byteRate     = cmdenv.OnFirstUse(`^([0-9]*\.?[0-9]+) ?([KMGkmg])(?:i?B)?(?:/s)?$`) // captures 1.5 and M in "1.5 MiB/s"
)

const copyFormsHint = "fleet cp SRC... SET:PATH, or fleet cp SET:PATH DIR; with --label or --node, write :PATH; write a local name with a colon as ./NAME"

// cutRemote splits SET:PATH. As in scp, a slash before the colon makes a local path, such as
// "./a:b". So does a drive letter on Windows. A slash does not count inside a range, as in
// "web[1-9/2]:/srv", or if the set starts with a saved target (@NAME).
func cutRemote(arg string) (set, path string, remote bool) {
	set, path, remote = strings.Cut(arg, ":")
	savedTarget := strings.HasPrefix(set, "@")
	hasSlash := strings.Contains(nodeRange().ReplaceAllString(set, ""), "/")
	hasDrive := filepath.VolumeName(arg) != ""

	local := hasDrive || (hasSlash && !savedTarget)
	return set, path, remote && !local
}

// readCopyPaths reads the arguments, and adds their hosts to --node. They have one of two forms:
//
//	a.txt b.txt web1:/srv    sends files: only the destination is remote
//	web1:/a web1:/b logs     collects files: all sources are remote
func readCopyPaths(c *cli.Context, o *copying.Options) error {
	args := c.Args().Slice()
	last := len(args) - 1
	_, _, o.Collect = cutRemote(args[0]) // remote sources are collected

	var sets, paths []string
	for i, arg := range args {
		set, path, remote := cutRemote(arg)
		isDestination := i == last
		mustBeRemote := isDestination
		if o.Collect {
			mustBeRemote = !isDestination
		}

		switch {
		case arg == "":
			return cmdenv.Usagef("argument %d is empty", i+1)
		case arg == "-":
			return cmdenv.Usagef("fleet cp does not read stdin or write stdout").WithHint("use a file, or: fleet exec HOST -- cat FILE")
		case remote != mustBeRemote:
			return cmdenv.Usagef("either the destination or all sources must be on hosts, but not both").WithHint(copyFormsHint)
		}

		if !remote {
			paths = append(paths, arg)
			continue
		}
		if err := checkRemotePath(arg, set, path, isDestination); err != nil {
			return err
		}
		sets = append(sets, set)
		paths = append(paths, path)
	}

	o.Sources = paths[:last]
	o.Destination = paths[last]
	typed := display.EscapeCell(strings.Join(args, " "))
	o.Comment = cmp.Or(opt.Comment.Get(c), fmt.Sprintf("cp %.97s", typed)) // at most 100 characters

	return selectCopyHosts(c, sets)
}

// selectCopyHosts adds the hosts of the remote arguments to --node, so that they are resolved like any
// other selection. sets has the SET of each such argument, of which there is at least one.
func selectCopyHosts(c *cli.Context, sets []string) error {
	switch {
	case len(slices.Compact(sets)) > 1:
		return cmdenv.Usagef("all sources must name the same hosts")
	case sets[0] == "":
		return nil // flags select the hosts
	case cmdenv.Opt.All.IsSet(c) || cmdenv.Opt.Node.IsSet(c) || cmdenv.Opt.Target.IsSet(c):
		return cmdenv.Usagef("the hosts are given both before the colon and with a flag").
			WithHint("with --all, --node or --target, write only :PATH")
	}
	return c.Set(cmdenv.Opt.Node.Name, sets[0])
}

// checkRemotePath checks an argument SET:PATH, which cutRemote has split into set and path.
func checkRemotePath(arg, set, path string, isDestination bool) error {
	// Detect scp's USER@HOST. At the start of a set or after an operator, as in "web1,@db", the "@"
	// introduces a saved target instead.
	namesUser := strings.Index(set, "@") > 0 && !strings.ContainsAny(set, ",!&^ ")

	switch {
	case !absolutePath().MatchString(path):
		return cmdenv.Usagef("the path in %q must be absolute", arg).WithHint(copyFormsHint)
	case isDestination && strings.Contains(path, "*"):
		return cmdenv.Usagef("the destination %q cannot be a pattern", path)
	case operator.CheckText(path) != nil || strings.ContainsAny(path, "\r\n"):
		return cmdenv.Usagef("the path in %q has a line break or is not UTF-8", arg)
	case namesUser:
		return cmdenv.Usagef("%q names a user, but files are always copied as root", arg).
			WithHint("remove the user, and use --owner if needed")
	}
	return nil
}

func readCopyFlags(c *cli.Context, o *copying.Options) (err error) {
	o.Rules = filecopy.Rules{Exclude: opt.ExcludeFiles.Get(c), Delete: opt.Delete.Get(c), DryRun: cmdenv.Opt.DryRun.Get(c)}
	o.Owner = strings.TrimSpace(cmdenv.Opt.Owner.Get(c))
	o.Mode = strings.TrimSpace(opt.Mode.Get(c))

	for _, flag := range flagdef.Names(cmdenv.Opt.Owner, opt.Mode, opt.Bwlimit) {
		if c.IsSet(flag) && strings.TrimSpace(c.String(flag)) == "" {
			return cmdenv.Usagef("--%s is empty", flag)
		}
	}
	if o.Collect && (o.Owner != "" || o.Mode != "") {
		return cmdenv.Usagef("--owner and --mode apply only to files that you copy to hosts")
	}
	if err := filecopy.CheckPermissions(o.Owner, o.Mode); err != nil {
		return cmdenv.Usagef("%s", err)
	}

	o.Rate, err = parseByteRate(opt.Bwlimit.Get(c))
	if err != nil {
		return err
	}
	if cmdenv.Opt.Timeout.IsSet(c) {
		o.Timeout, err = run.ParseTimeout(cmdenv.Opt.Timeout.Get(c))
		if err != nil {
			return err
		}
	}
	return checkCopyRules(o)
}

var bytesPerUnit = map[string]float64{"K": 1 << 10, "M": 1 << 20, "G": 1 << 30}

// parseByteRate requires a unit, because a bare number means KiB to rsync and kilobits to scp.
func parseByteRate(text string) (int64, error) {
	const minRate, maxRate = 1 << 10, 1 << 40

	text = strings.TrimSpace(text)
	if text == "" || text == "0" {
		return 0, nil
	}

	if m := byteRate().FindStringSubmatch(text); m != nil {
		number, unit := m[1], strings.ToUpper(m[2])
		n, _ := strconv.ParseFloat(number, 64) // overflow returns infinity, which the range check rejects
		rate := n * bytesPerUnit[unit]
		if rate >= minRate && rate <= maxRate {
			return int64(rate), nil
		}
	}
	return 0, cmdenv.Usagef("invalid --bwlimit %.40q: expected bytes per second with a unit, from 1K to 1024G, such as 500K or 1.5M", text)
}
