package cli

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
	"fleet/node/spec/folder"
)

// This file decides what apply, diff and export may delete.

const (
	pruneFlag     = "prune"
	prunePathFlag = "prune-path"
)

func pruneFlags(usage string) []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: pruneFlag, Usage: usage},
		&cli.StringSliceFlag{Name: prunePathFlag, Usage: "like --prune, but only parameters and grants at or below `PATH`; may be repeated"},
	}
}

func confirmFlag() []cli.Flag {
	return []cli.Flag{&cli.BoolFlag{Name: "confirm", Usage: "list what would be pruned and ask before changing anything"}}
}

// pruning is the scope that the flags allow to be deleted.
type pruning struct {
	on    bool
	paths []string // without a trailing slash; none means everything
}

func pruningOf(c *cli.Context) (pruning, error) {
	p := pruning{on: c.Bool(pruneFlag) || c.IsSet(prunePathFlag)}
	for _, path := range c.StringSlice(prunePathFlag) {
		if !strings.HasPrefix(path, "/") || strings.ContainsAny(path, "*, ") {
			return p, usagef("--prune-path %q is not a parameter path", path).WithHint("for example --prune-path /app --prune-path /db")
		}
		p.paths = append(p.paths, strings.TrimRight(path, "/"))
	}
	return p, nil
}

// covers reports whether a definition is in the scope. Only the names of parameters
// and grants start with a slash.
func (p pruning) covers(name string) bool {
	return p.on && (len(p.paths) == 0 || slices.ContainsFunc(p.paths, func(path string) bool { return fleet.Covers(path, name) }))
}

// confirmPrune lists removals and asks about them, if --confirm is set.
func (e *env) confirmPrune(c *cli.Context, removals []string, where string) error {
	if !c.Bool("confirm") || len(removals) == 0 {
		return nil
	}
	for _, line := range removals {
		fmt.Fprintln(e.err, escapeCell(line))
	}
	if !e.inTTY {
		return usagef("--confirm needs a terminal to ask about deleting %s; nothing was changed", count(len(removals), "definition")).
			WithHint("if the list is right, repeat the command without --confirm")
	}
	return e.confirm(fmt.Sprintf("Delete %s %s?", count(len(removals), "definition"), where))
}

// warnOfSpared names what pruning keeps because the folder has nothing of its type,
// as happens when the last such file is deleted.
func (e *env) warnOfSpared(spared map[string][]string) {
	for _, typ := range slices.Sorted(maps.Keys(spared)) {
		names, noun := spared[typ], typeNoun(typ)
		remain := noun + "s remain in the fleet"
		if typ == fleet.GrantType {
			remain += " and still give access"
		}
		remedy := fmt.Sprintf("to remove them: %s rm %s", typeCommand(typ), strings.Join(names, " "))
		if len(names) > 10 {
			remedy = fmt.Sprintf("list them with \"%[1]s ls\" and remove them with \"%[1]s rm NAME...\"", typeCommand(typ))
		}
		e.warningLines([]fleet.Warning{{
			Message: fmt.Sprintf("%s, because a folder without any %s does not prune them: %s", remain, noun, folder.Sample(names)), Remedy: remedy,
		}})
	}
}
