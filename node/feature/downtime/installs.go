package downtime

// Which commands install patches.

import (
	"bytes"
	"slices"

	"fleet/node/command/engine"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/raftfsm/state"
)

// An effect is what the leader knows about a command's patch steps.
type effect int

const (
	installsNothing effect = iota
	mayInstall             // only the host knows all of its steps
	installsPatches
)

// maxParsed bounds Gate.parsed, Gate.inTurn and Gate.canaryRuns, which are emptied when they are full.
const maxParsed = 4096

// isInstallCommand reports whether a command's hosts take turns with other installations.
func (g *Gate) isInstallCommand(v state.View, c *fleet.Command) bool {
	return g.effectOf(v, c) == installsPatches
}

// effectOf returns whether a command installs patches. It parses a document only if necessary and
// caches the result, because the gate asks about every open command for each decision.
func (g *Gate) effectOf(v state.View, c *fleet.Command) effect {
	switch {
	case document.Patches(c.DocumentName):
		if slices.Contains(engine.Parameter(c, "Operation"), fleet.PatchInstall) {
			return installsPatches
		}
	case c.DocumentName == document.DrainAndReboot:
		return installsPatches // its hosts run it as an installation without packages
	case c.DocumentName == "AWS-RunDocument":
		// Its parameters select the steps, so it must be parsed.
	case definition.BuiltIn(c.DocumentName):
		return installsNothing
	}

	g.parsing.Lock()
	defer g.parsing.Unlock()
	if known, ok := g.parsed[c.ID]; ok {
		return known
	}
	if g.parsed == nil || len(g.parsed) >= maxParsed {
		g.parsed = map[fleet.CommandID]effect{}
	}
	g.parsed[c.ID] = parseEffect(v.Content(c.Document), c.Parameters)
	return g.parsed[c.ID]
}

// parseEffect resolves the steps of a command, including those of the documents that it carries.
func parseEffect(content, encodedParameters []byte) effect {
	var parameters wire.StringMap
	d, err := document.Parse(content)
	if err != nil || wire.Unmarshal(encodedParameters, &parameters) != nil {
		return mayInstall
	}
	steps, err := definition.PatchSteps(d, parameters)
	if err != nil {
		return mayInstall
	}
	if slices.ContainsFunc(steps, func(s document.Step) bool { return s.Inputs["operation"] != fleet.PatchScan }) {
		return installsPatches
	}
	if !runsLocalDocument(d, parameters) {
		return installsNothing
	}

	// The command may write the document that it runs, so its text is the only evidence.
	action := []byte(definition.PatchAction)
	if bytes.Contains(content, action) || bytes.Contains(encodedParameters, action) {
		return installsPatches
	}
	return mayInstall
}

// runsLocalDocument reports whether a command may run a document that the host reads or downloads.
func runsLocalDocument(d *document.Document, parameters map[string][]string) bool {
	isLocal := func(s document.Step) bool {
		inner, err := s.Document(document.CarriedBy(parameters))
		return err != nil || inner.Local
	}
	for _, platform := range []string{document.PlatformLinux, document.PlatformWindows} {
		steps, err := document.StepsOf(d, parameters, platform, document.ActionDocument, document.ActionRemoteDocument)
		if err != nil || slices.ContainsFunc(steps, isLocal) {
			return true
		}
	}
	return false
}

// isScriptInTurn reports whether a command installs nothing, but takes turns in clusters because its window does.
func (g *Gate) isScriptInTurn(v state.View, c *fleet.Command) bool {
	if !c.Turns || c.Execution == "" || g.isInstallCommand(v, c) || isRebootCommand(c) {
		return false
	}

	g.parsing.Lock()
	defer g.parsing.Unlock()
	if known, ok := g.inTurn[c.ID]; ok {
		return known
	}
	if g.inTurn == nil || len(g.inTurn) >= maxParsed {
		g.inTurn = map[fleet.CommandID]bool{}
	}
	g.inTurn[c.ID] = engine.TakesClusterTurns(v, c)
	return g.inTurn[c.ID]
}
