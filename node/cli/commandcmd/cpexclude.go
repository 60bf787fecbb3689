package commandcmd

// This file has the exclusions of "fleet cp". It has no --exclude, which names hosts in other commands
// and files in rsync.

import (
	"path"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/operator/copying"
	"fleet/node/protocol/filecopy"
)

func copySelectFlags() []cli.Flag {
	shared := slices.DeleteFunc(cmdenv.SelectFlags(), func(f cli.Flag) bool { return f.Names()[0] == cmdenv.Opt.Exclude.Name })
	return append(shared,
		opt.ExcludeHosts.Define("exclude the hosts in `SET` from the selection", "x"),
		opt.ExcludeFiles.Define("neither copy nor delete files that match `PATTERN`, as in rsync; repeatable"))
}

// checkCopyRules validates --delete, --dry-run and the patterns of excluded files.
func checkCopyRules(o *copying.Options) error {
	if o.Collect && (o.Delete || o.DryRun || len(o.Exclude) > 0) {
		return cmdenv.Usagef("--delete, --dry-run and excluding files apply only when you copy to hosts").
			WithHint("to collect only some files, use a pattern such as 'web1:/var/log/*.log'")
	}
	if err := filecopy.CheckExclude(o.Exclude); err != nil {
		return cmdenv.Usagef("%s", err)
	}
	if !o.Delete {
		return nil
	}

	// With --delete, a pattern that matches nothing by mistake loses the files that it was meant
	// to protect. Unlike rsync, reject two such mistakes: "/var/www/logs" for "/logs" when copying
	// to /var/www, and a list such as "*.log,*.tmp".
	for _, pattern := range o.Exclude {
		if rest, absolute := strings.CutPrefix(pattern, path.Clean(o.Destination)+"/"); absolute {
			return cmdenv.Usagef("the pattern %.200q would protect nothing, because patterns are relative to the destination", pattern).
				WithHint("use /%s", rest)
		}
		hasBareComma := strings.Contains(strings.ReplaceAll(pattern, "[,]", ""), ",")
		if hasBareComma {
			return cmdenv.Usagef("%.200q is one pattern, not a list", pattern).
				WithHint("repeat --exclude-files for each pattern, or write a comma as [,]")
		}
	}
	return nil
}
