package commandcmd

// This file decides what --exclude means for "fleet cp". In other commands, it names hosts.
// Users of rsync expect it to name files. Each value is judged in two steps:
//
//  1. Before connecting, splitExclude takes it as hosts, unless it looks like a file pattern.
//  2. A pattern such as "*.prod" could still mean hosts, so assignExclude compares it with their names.
//
// --exclude-hosts and --exclude-files need no guess.

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/operator/copying"
	"fleet/node/operator/targets"
	"fleet/node/protocol/filecopy"
)

func copySelectFlags() []cli.Flag {
	shared := slices.DeleteFunc(cmdenv.SelectFlags(), func(f cli.Flag) bool { return f.Names()[0] == cmdenv.Opt.Exclude.Name })
	return append(shared,
		opt.ExcludeHosts.Define("exclude the hosts in `SET` from the selection", "x"),
		opt.ExcludeFiles.Define("neither copy nor delete files that match `PATTERN`, as in rsync; repeatable"),
		cmdenv.Opt.Exclude.Define("exclude the hosts in `SET`, or files if it is clearly a file pattern, such as '*.log', .git or tmp/"))
}

// fileSign matches what suggests a file pattern: a leading "." or "*.", or any "/", "_" or "~".
var fileSign = cmdenv.OnFirstUse(`^\*?\.|[/_~]`)

// splitExclude separates the values of --exclude that look like file patterns from node sets.
func splitExclude(c *cli.Context) (sets, fileLike []string) {
	for _, value := range cmdenv.Opt.Exclude.Get(c) {
		// The slash in a range such as web[1-9/2] is not a path separator.
		withoutRanges := nodeRange().ReplaceAllString(value, "0")

		// These occur in @TARGET, in a list, and in the contents of a host file, which can start
		// with a byte order mark.
		looksLikeHosts := strings.ContainsAny(withoutRanges, "@,\r\n\ufeff")
		if fileSign().MatchString(withoutRanges) && !looksLikeHosts {
			fileLike = append(fileLike, value)
		} else {
			sets = append(sets, value)
		}
	}
	return sets, fileLike
}

// noteHostSets reports the values of --exclude that are read as hosts. With --delete, it rejects them.
func noteHostSets(env *cmdenv.Env, c *cli.Context, sets ...string) error {
	for _, set := range sets {
		if opt.Delete.Get(c) { // if it was meant to protect files, they would be deleted
			return cmdenv.Usagef("--exclude %.80q could mean hosts or files, which is unsafe with --delete", set).
				WithHint("use --exclude-hosts or --exclude-files")
		}
		if !cmdenv.Opt.Quiet.Get(c) {
			env.Notes([]string{fmt.Sprintf("reading --exclude %.80q as --exclude-hosts; for files, use --exclude-files", set)})
		}
	}
	return nil
}

// assignExclude adds each value to the excluded hosts if it resembles any, or else to the
// excluded files. A mistyped host thus fails when the selector is resolved.
func assignExclude(env *cmdenv.Env, c *cli.Context, api *client.Client,
	values []string, s *targets.Selector, o *copying.Options) error {
	if len(values) == 0 {
		return nil
	}
	hosts, err := targets.NewDirectory(c.Context, api)
	if err != nil {
		return err
	}

	for _, value := range values {
		if !hosts.Resembles(value) {
			o.Exclude = append(o.Exclude, value)
			env.Notes([]string{fmt.Sprintf("reading --exclude %.80q as --exclude-files, because it matches no hosts", value)})
			continue
		}
		if err := noteHostSets(env, c, value); err != nil {
			return err
		}
		s.Exclude = append(s.Exclude, value)
	}
	return checkCopyRules(o)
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
