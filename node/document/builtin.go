package document

// A document defines the steps of a command. Built-in documents are embedded in the binary, with one
// file for each version. This file names those that the code refers to, and looks up their versions.

import (
	"embed"
	"maps"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
)

// ActionWebhook is the action of Fleet-Webhook.
const ActionWebhook = "fleet:webhook"

// The documents and actions of "fleet cp".
const (
	Copy          = "Fleet-Copy"
	Collect       = "Fleet-Collect"
	ActionCopy    = "fleet:copy"
	ActionCopyV2  = "fleet:copyV2" // 0.3.0 would ignore its new inputs in fleet:copy
	ActionCollect = "fleet:collect"
)

// The documents and actions for stored files and package snapshots.
const (
	StoreFiles       = "Fleet-StoreFiles"
	KeepFiles        = "Fleet-KeepFiles"
	DescribePackages = "Fleet-DescribePackages"
	CreateSnapshot   = "Fleet-CreateSnapshot"

	ActionStoreFiles       = "fleet:storeFiles"
	ActionKeepFiles        = "fleet:keepFiles"
	ActionDescribePackages = "fleet:describePackages"
	ActionCreateSnapshot   = "fleet:createSnapshot"
)

// The document and actions of "fleet hardening scan".
const (
	HardeningScan         = "Fleet-HardeningScan"
	ActionHardeningScan   = "fleet:hardeningScan"
	ActionHardeningScanV2 = "fleet:hardeningScanV2" // 0.5.0 would ignore a tailoring file in fleet:hardeningScan
)

// Reboot is the document of "fleet reboot". It has only script steps, so older agents can run it.
const Reboot = "Fleet-Reboot"

// The document and action of "fleet reboot" with drain or health scripts. It is not a version of Reboot,
// because a role that allows Reboot must not allow scripts.
const DrainAndReboot, ActionDrainAndReboot = "Fleet-DrainAndReboot", "fleet:drainAndReboot"

// The documents and actions of "fleet node drain" and "fleet node release".
const (
	Drain, ActionDrain     = "Fleet-Drain", "fleet:drain"
	Release, ActionRelease = "Fleet-Release", "fleet:release"
)

// Reboots reports whether a name is one of the documents of "fleet reboot".
func Reboots(name string) bool { return name == Reboot || name == DrainAndReboot }

// ActionConfigurePackage installs or uninstalls a software package.
const ActionConfigurePackage = "aws:configurePackage"

// The actions that install an MSI file and a PowerShell module on Windows.
const (
	ActionApplications     = "aws:applications"
	ActionPowerShellModule = "aws:psModule"
)

// NeedsClient reports whether a built-in document works only through its own CLI command.
func NeedsClient(name string) bool {
	switch name {
	case "Fleet-Session", "Fleet-Upgrade", Copy, Collect, StoreFiles, KeepFiles, DescribePackages, CreateSnapshot:
		return true
	}
	return false
}

// PatchAssociation has the same step as AWS-RunPatchBaseline, with fewer parameters.
const PatchAssociation = "AWS-RunPatchBaselineAssociation"

// PatchDocuments are the built-in documents that scan for patches and install them. All have the
// parameters Operation, RebootOption, Baselines, FirstSeen and executionTimeout.
var PatchDocuments = []string{"AWS-RunPatchBaseline", PatchAssociation, "AWS-RunPatchBaselineWithHooks"}

// Patches reports whether a name is one of PatchDocuments.
func Patches(name string) bool { return slices.Contains(PatchDocuments, name) }

//go:embed builtin/*.json
var builtinFiles embed.FS

// builtins lists the files of each built-in document, starting with version 1.
// Clients sign a document's digest, so a released file is never changed or
// removed: after NAME.json, add NAME.2.json and so on.
var builtins = listBuiltinFiles()

// listBuiltinFiles returns the file names of each document in version order. The directory has
// another order (NAME.2.json before NAME.json), so it is used only to count the versions.
func listBuiltinFiles() map[string][]string {
	all := map[string][]string{}
	files, _ := builtinFiles.ReadDir("builtin") //nolint:errcheck // the directory is embedded
	for _, file := range files {
		name, _, _ := strings.Cut(file.Name(), ".")
		nextVersion := len(all[name]) + 1
		all[name] = append(all[name], builtinFileName(name, nextVersion))
	}
	return all
}

func builtinFileName(name string, version int) string {
	if version == 1 {
		return name + ".json"
	}
	return name + "." + strconv.Itoa(version) + ".json"
}

// BuiltinNames returns the sorted names of the built-in documents.
func BuiltinNames() []string { return slices.Sorted(maps.Keys(builtins)) }

// BuiltinVersions returns the content of every version of a built-in document,
// starting with version 1, or nil if there is no such document.
func BuiltinVersions(name string) (contents [][]byte) {
	for _, file := range builtins[name] {
		content, err := builtinFiles.ReadFile("builtin/" + file)
		if err != nil {
			return nil // TestBuiltin checks that every file is embedded
		}
		contents = append(contents, content)
	}
	return contents
}

// Builtin returns the built-in document NAME or NAME:VERSION. The default is
// version 1, which voters of every release accept.
func Builtin(name string) (content []byte, version string, ok bool) {
	name, selector := fleet.CutSelector(name)
	return oldestBuiltin(name, func(_ []byte, version string) bool { return selector == "" || selector == version })
}

// BuiltinByDigest returns the version of a built-in document that has this
// SHA-256, given in hex.
func BuiltinByDigest(name, digest string) (content []byte, version string, ok bool) {
	return oldestBuiltin(name, func(content []byte, _ string) bool { return fleet.Sum(content).String() == digest })
}

// BuiltinFor returns the oldest version of a built-in document that declares all
// of the parameters, so that a request needs newer voters only if it uses a newer
// feature. If no version does, it returns the newest.
func BuiltinFor(name string, parameters map[string][]string) (content []byte, version string, ok bool) {
	newest := strconv.Itoa(len(builtins[name]))
	return oldestBuiltin(name, func(content []byte, version string) bool {
		return version == newest || declares(content, parameters)
	})
}

// declares reports whether a document declares all of the parameters. Reserved parameters
// (IsCarried) are exempt, because fleet sets them itself.
func declares(content []byte, parameters map[string][]string) bool {
	d, err := Parse(content)
	if err != nil {
		return false
	}
	for name := range parameters {
		if _, ok := d.Parameters[name]; !ok && !IsCarried(name) {
			return false
		}
	}
	return true
}

// oldestBuiltin returns the first version of a built-in document that satisfies match.
func oldestBuiltin(name string, match func(content []byte, version string) bool) (content []byte, version string, ok bool) {
	for i, content := range BuiltinVersions(name) {
		if version := strconv.Itoa(i + 1); match(content, version) {
			return content, version, true
		}
	}
	return nil, "", false
}
