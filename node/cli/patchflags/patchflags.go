// Package patchflags reads the options of a patch scan or installation, whether it runs now or
// as the task of a window or association.
package patchflags

import (
	"errors"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/savedtext"
	"fleet/node/operator/patching"
)

// Opt has the flags that this package reads or defines.
var Opt = flagdef.Bind[struct {
	Like, Via flagdef.List

	After, AllowRemove, Baseline, Before, Health, Only, Reboot, Snapshot, Watch flagdef.String
}]()

// SnapshotFlag defines --snapshot.
func SnapshotFlag() cli.Flag {
	return Opt.Snapshot.Define("get packages from `SNAPSHOT`, a name or label; \"none\" selects the repositories (default: the host label patch-snapshot, or else fleet snapshot default)")
}

// HealthFlag defines --health.
func HealthFlag() cli.Flag {
	return Opt.Health.Define("require the script `FILE` to pass on each host before --before and after --after")
}

// ReadOptions reads the flags that scans and installations share.
func ReadOptions(c *cli.Context) (o patching.Options, err error) {
	o = patching.Options{
		Only:        Opt.Only.Get(c),
		AllowRemove: Opt.AllowRemove.Get(c),
		Baseline:    Opt.Baseline.Get(c),
		Snapshot:    strings.TrimSpace(Opt.Snapshot.Get(c)),
		Reboot:      patching.RebootOptions[Opt.Reboot.Get(c)],
	}

	o.Like, err = readHostSets(c, Opt.Like)
	if err != nil {
		return o, err
	}
	o.Via, err = readHostSets(c, Opt.Via)
	if err != nil {
		return o, err
	}

	o.Timeout, err = cmdenv.Opt.Timeout.Duration(c)
	if err != nil {
		return o, err
	}

	switch {
	case o.Timeout != 0 && (o.Timeout < time.Minute || o.Timeout > 48*time.Hour):
		err = cmdenv.Usagef("invalid --timeout %s: expected 1m to 48h", cmdenv.Opt.Timeout.Get(c))
	case Opt.Only.IsSet(c) && strings.Trim(o.Only, ", \t\r\n") == "":
		err = cmdenv.Usagef("--only requires at least one patch").WithHint("omit it to install everything that the baseline approves")
	case Opt.Snapshot.IsSet(c) && Opt.Via.IsSet(c):
		err = cmdenv.Usagef("--snapshot cannot be used with --via")
	case Opt.Only.IsSet(c) && Opt.Like.IsSet(c):
		err = cmdenv.Usagef("--like cannot be used with --only")
	case Opt.Reboot.IsSet(c) && o.Reboot == "":
		err = cmdenv.Usagef("invalid --reboot %q: expected if-needed or never", Opt.Reboot.Get(c))
	}
	return o, err
}

// readHostSets returns the host sets of flag f, or nil if it is not set.
func readHostSets(c *cli.Context, f flagdef.List) ([]string, error) {
	if !f.IsSet(c) {
		return nil, nil
	}
	return cmdenv.HostSets(f.Get(c))
}

const maxHook = 32 << 10 // maximum size of each hook script, in bytes

// ReadHook reads the lines of the hook script named by flag f, to send with the command.
func ReadHook(c *cli.Context, f flagdef.String) ([]string, error) {
	flag, path := f.Name, f.Get(c)
	if path == "" {
		return nil, nil
	}

	script, err := readScript(path)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "--%s %s: %w", flag, path, err)
	}
	return strings.Split(strings.TrimRight(script, "\n"), "\n"), nil
}

func readScript(path string) (string, error) {
	saved, err := bounded.ReadFile(path, maxHook)
	if err != nil {
		return "", err
	}
	decoded, err := savedtext.Decode(saved)
	if err != nil {
		return "", err
	}

	script := string(decoded)
	if strings.TrimSpace(script) == "" {
		return "", errors.New("file is empty")
	}
	return script, nil
}
