package enrollment

// This file checks a whole data directory against filerules.go, for "fleet doctor".

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"

	"fleet/node/fleet"
	"fleet/raftfsm/quorum"
)

// Examine checks all of fleet's files in a data directory, and changes nothing. The agent may be running.
func Examine(ctx context.Context, dataDir string) []Damage {
	in := newInspection(RepairOptions{DataDir: dataDir})
	in.readOnly = true
	if !in.dir.inspectable() {
		return nil
	}

	in.applyStartupRules(ctx)
	in.checkStore()
	if err := fs.WalkDir(os.DirFS(dataDir), ".", in.visit); err != nil {
		in.found = append(in.found, Damage{Name: ".", Message: in.dir.describe(".", err), Stops: StopsFeature})
	}
	return in.found
}

// DeleteDamagedOutputs deletes the stored outputs that are damaged, and returns one summary of them, or nothing
// if there are none. The agent may be running.
func DeleteDamagedOutputs(ctx context.Context, dataDir string) []Damage {
	dir := &Dir{path: dataDir}
	deleted := 0
	for _, damage := range Examine(ctx, dataDir) {
		// The next examination reports a file that cannot be deleted.
		if damage.disposable && os.Remove(dir.File(damage.Name)) == nil {
			deleted++
		}
	}

	if deleted == 0 {
		return nil
	}
	return []Damage{{
		Message: fmt.Sprintf("repaired: deleted damaged files of stored output (%d); %s", deleted, otherCopies),
		Remedy:  "check the disk for errors",
		Stops:   StopsNothing,
	}}
}

// checkStore checks a voter's Raft store, unless the agent is using it.
func (in *inspection) checkStore() {
	if in.trust == nil || !in.trust.HasVoter(in.info.Node) {
		return
	}
	if in.dir.exists(GenesisFile) || in.dir.exists(RetiredFile) {
		return // the host has no store yet, or no longer
	}

	err := quorum.CheckStore(in.dir.File("quorum"), in.info.Node)
	if kind := fleet.KindOf(err); kind == fleet.Corrupt || kind == fleet.NotFound {
		in.found = append(in.found, Damage{Name: "quorum", Message: err.Error(), Remedy: replaceStoreHint(in), Stops: StopsVoting})
	}
}

// visit is the fs.WalkDirFunc of Examine.
func (in *inspection) visit(name string, entry fs.DirEntry, err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil // the agent has just removed it
	case err != nil:
		return err
	case entry.IsDir() && !worthEntering(name):
		return fs.SkipDir
	case !entry.Type().IsRegular(), temporary.MatchString(name):
		return nil
	case strings.HasSuffix(name, damagedSuffix) && Owns(name):
		in.found = append(in.found, Damage{
			Name:    name,
			Message: in.dir.File(name) + " is a damaged file that was kept for inspection",
			Remedy:  "check the disk for errors, then delete the file",
			Stops:   StopsNothing,
		})
	default:
		in.applyFeatureRule(name)
	}
	return nil
}

// worthEntering reports whether a directory can contain files that have a check.
func worthEntering(name string) bool {
	if name == "work" || name == "quorum/audit/damaged" {
		return false // the files of commands, and the evidence of earlier repairs
	}
	return name == "." || sharedDir.MatchString(name) || featureRuleOf(name+"/") != nil
}

func (in *inspection) applyFeatureRule(name string) {
	rule := featureRuleOf(name)
	if rule == nil || rule.check == nil {
		return
	}
	path := in.dir.File(name)
	err := rule.check(path)
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		return
	}

	damage := Damage{Name: name, Message: in.dir.describe(name, err), Stops: StopsFeature}
	switch {
	case !isDamage(err):
		damage.Remedy = fleet.HintOf(err)
	case rule.loss != "":
		damage.Remedy = fmt.Sprintf(`to let this host forget %s, run: mv "%s" "%s"`, rule.loss, path, path+damagedSuffix)
	default:
		damage.Message += "; " + rule.outcome
		damage.Stops = StopsNothing
		if rule.disposable {
			damage.disposable = true
			damage.Remedy = repairHint
		}
	}
	in.found = append(in.found, damage)
}

// featurePatterns has the compiled pattern of each of featureRules.
var featurePatterns = sync.OnceValue(func() (patterns []*regexp.Regexp) {
	for _, rule := range featureRules {
		patterns = append(patterns, regexp.MustCompile(`^(`+rule.pattern+`)$`))
	}
	return patterns
})

// featureRuleOf returns the first rule for a name or for a directory above it, or nil.
func featureRuleOf(name string) *featureRule {
	candidates := []string{name}
	for i, char := range name {
		if char == '/' {
			candidates = append(candidates, name[:i+1])
		}
	}

	for i, pattern := range featurePatterns() {
		if slices.ContainsFunc(candidates, pattern.MatchString) {
			return &featureRules[i]
		}
	}
	return nil
}
