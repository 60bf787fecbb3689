// Package actions describes the built-in actions of command documents. Each is implemented by
// the runcmd.Plugin of the same name.
//
// Voters of different releases must accept the same documents and commands, so do not change
// how an action's inputs are validated or resolved once it is released.
package actions

import "slices"

// Descriptor describes one action. The zero value is an action that runs only on Linux.
type Descriptor struct {
	Inputs      []string            // set for scripts, resources and actions with Required; other plugins validate their own inputs
	Required    string              // if set, parsing requires this input and checks the others against Inputs
	Choices     map[string][]string // allowed values by input, case-insensitive
	Secret      string              // the input that can contain secrets
	Shell       string              // Bourne or PowerShell, if one of ShellInputs is a Script
	ShellInputs map[string]ShellUse // all inputs that a shell runs; substitution, lint and role reviews rely on this
	Resource    bool                // the action also accepts the inputs check and timeoutSeconds, and lint reports unknown inputs
	Late        bool                // a Resource that is newer than feature level 6, and so has no rules in code that voters replay
	AcceptsData bool                // untrusted values can set its inputs; implied by Resource, unless it is Late
	RootOnly    bool                // role reviews warn if a rule does not allow root
	SSMName     string              // the action that SSM's version of a built-in document uses instead
	Placeholder bool                // one of SSM's Windows plugins, which fleet does not implement
	WindowsOnly bool                // hosts of other systems skip the step

	Change         string // what the action modifies, for the warning on untested (NeverRun) platforms; empty if read-only
	Windows, MacOS Support
}

// Values of Descriptor.Shell.
const Bourne, PowerShell = "sh", "powershell"

// ShellUse is how an action runs an input in a shell.
type ShellUse int

// Values of ShellUse.
const (
	Script          ShellUse = iota + 1 // in Descriptor.Shell, with the document's parameters in its environment
	Command                             // in sh, without those variables
	PortableCommand                     // like Command, but in PowerShell on Windows
)

var (
	runsScript  = map[string]ShellUse{"runCommand": Script}
	checksFiles = map[string]ShellUse{"validate": Command, "verify": Command, "health": Command}
	runsHooks   = map[string]ShellUse{"before": PortableCommand, "after": PortableCommand, "health": PortableCommand}
)

// Support is the status of an action on a platform. docs/reference/platforms.md has the table for users.
type Support int

// Levels of support, in ascending order.
const (
	Unsupported Support = iota
	Skipped             // unsupported, and hosts skip the step
	NeverRun
	Tested // for Windows, this means tested under Wine only
)

// Runs reports whether hosts implement the action.
func (s Support) Runs() bool { return s >= NeverRun }

// On returns the status of the action on an operating system.
func (d Descriptor) On(goos string) Support {
	switch {
	case goos == "windows":
		return d.Windows
	case d.Placeholder, d.WindowsOnly:
		return Skipped
	case goos == "darwin":
		return d.MacOS
	}
	return Tested
}

// Flag lists the values of a boolean input.
var Flag = []string{"true", "false", "yes", "no"}

var scriptInputs = []string{"runCommand", "workingDirectory", "timeoutSeconds"}

// fileInputs returns the inputs of an action that changes files.
func fileInputs(own ...string) []string {
	common := []string{"template", "owner", "group", "mode", "validate", "reload", "restart", "verify", "health", "diff", "guard"}
	return slices.Concat([]string{"path"}, own, common)
}

var editChoices = map[string][]string{
	"check":    Flag,
	"state":    {"present", "absent"},
	"create":   Flag,
	"template": Flag,
	"diff":     Flag,
	"guard":    Flag,
}

// ChangesFiles reports whether the action takes part in file transactions.
func (d Descriptor) ChangesFiles() bool { return slices.Contains(d.Inputs, "reload") }

// All has the descriptor of every action by name. It is read-only.
var All = map[string]Descriptor{
	"aws:runShellScript": {
		Inputs: scriptInputs, Required: "runCommand", Shell: Bourne, ShellInputs: runsScript,
		Change: "scripts", Windows: Skipped, MacOS: NeverRun,
	},
	"aws:runPowerShellScript": {
		Inputs: scriptInputs, Required: "runCommand", Shell: PowerShell, ShellInputs: runsScript,
		Change: "scripts", Windows: NeverRun, MacOS: NeverRun,
	},
	"fleet:runScript": {
		Inputs: append([]string{"environment", "shell"}, scriptInputs...), Shell: Bourne, ShellInputs: runsScript,
		Change: "scripts", Windows: NeverRun, MacOS: NeverRun,
	},
	"fleet:runDownloadedScript": {
		Inputs: scriptInputs, Shell: Bourne, ShellInputs: runsScript, SSMName: "aws:runShellScript",
		Change: "scripts", Windows: NeverRun, MacOS: NeverRun,
	},
	"fleet:downloadScripts":   {SSMName: "aws:downloadContent", Change: "downloads", Windows: Tested, MacOS: NeverRun},
	"fleet:runRemoteDocument": {SSMName: "aws:runDocument", Change: "most document steps", Windows: NeverRun, MacOS: NeverRun},
	"aws:downloadContent": {
		Inputs:   []string{"sourceType", "sourceInfo", "destinationPath", "timeoutSeconds"},
		Required: "sourceType", Change: "downloads", Windows: Tested, MacOS: NeverRun,
	},
	"aws:runDocument": {
		Inputs:   []string{"documentType", "documentPath", "documentParameters", "timeoutSeconds"},
		Required: "documentType", Change: "most document steps", Windows: NeverRun, MacOS: NeverRun,
	},

	"fleet:package": {
		Resource: true, Inputs: []string{"name", "state", "allowRemovals", "snapshot"},
		Choices: map[string][]string{"check": Flag, "state": {"present", "absent", "latest"}, "allowRemovals": Flag},
	},
	"fleet:service": {
		Resource: true, Inputs: []string{"name", "state", "enabled", "watchSeconds"},
		Choices: map[string][]string{"check": Flag, "state": {"running", "stopped", "started"}, "enabled": Flag},
		Change:  "services", Windows: Tested, MacOS: NeverRun,
	},
	"fleet:file": {
		Resource: true, ShellInputs: checksFiles, Inputs: fileInputs("state", "content", "source", "target"),
		Choices: map[string][]string{"check": Flag, "state": {"present", "file", "directory", "link", "absent"}, "guard": Flag},
		Secret:  "content", Change: "files", Windows: Tested, MacOS: NeverRun,
	},
	"fleet:line": {
		Resource: true, ShellInputs: checksFiles, Inputs: fileInputs("state", "line", "regexp", "insertAfter", "insertBefore", "create"),
		Choices: editChoices, Secret: "line",
	},
	"fleet:block": {
		Resource: true, ShellInputs: checksFiles, Inputs: fileInputs("state", "block", "source", "marker", "insertAfter", "insertBefore", "create"),
		Choices: editChoices, Secret: "block",
	},
	"fleet:tree": {
		Resource: true, ShellInputs: checksFiles, Inputs: fileInputs("source", "directoryMode", "purge", "keep"),
		Choices: map[string][]string{"check": Flag, "purge": Flag, "template": Flag, "diff": Flag, "guard": Flag},
	},
	"fleet:user": {
		Resource: true, Secret: "passwordHash",
		Inputs: []string{
			"name", "state", "uid", "group", "groups", "removeGroups", "shell", "home", "comment", "system", "locked",
			"passwordHash", "authorizedKeys", "exclusiveKeys",
		},
		Choices: map[string][]string{"check": Flag, "state": {"present", "absent"}, "system": Flag, "locked": Flag, "exclusiveKeys": Flag},
	},
	"fleet:group": {
		Resource: true, Inputs: []string{"name", "state", "gid", "system"},
		Choices: map[string][]string{"check": Flag, "state": {"present", "absent"}, "system": Flag},
	},
	"fleet:sysctl": {
		Resource: true, Inputs: []string{"name", "value", "state", "file"},
		Choices: map[string][]string{"check": Flag, "state": {"present", "absent"}},
	},
	"fleet:cron": {
		Resource: true, Late: true, Inputs: []string{"name", "state", "schedule", "command", "user", "environment"},
		ShellInputs: map[string]ShellUse{"command": Command},
	},
	"fleet:port": {
		Resource: true, Inputs: []string{"port", "protocol", "state", "source", "backend"},
		Choices: map[string][]string{
			"check":    Flag,
			"state":    {"open", "closed"},
			"protocol": {"tcp", "udp"},
			"backend":  {"auto", "firewalld", "ufw", "nftables"},
		},
		Change: "firewall rules", Windows: NeverRun,
	},

	"aws:domainJoin": { // not a Resource: it rejects untrusted values, and documents written for AWS can have other inputs
		Inputs: []string{
			"directoryId", "directoryName", "directoryOU", "dnsIpAddresses",
			"hostName", "hostNameNumAppendDigits", "keepHostName", "user", "password", "server",
		},
		Secret: "password", Change: "domain joins", Windows: NeverRun,
	},
	"aws:configurePackage":   {RootOnly: true, Change: "software packages", Windows: Tested, MacOS: NeverRun},
	"aws:softwareInventory":  {Windows: Tested, MacOS: NeverRun},
	"fleet:customInventory":  {AcceptsData: true, RootOnly: true, Windows: NeverRun, MacOS: NeverRun},
	"fleet:patch":            {RootOnly: true, ShellInputs: runsHooks, Change: "patching", Windows: NeverRun, MacOS: NeverRun},
	"fleet:patchV2":          {RootOnly: true, ShellInputs: runsHooks},
	"fleet:patchV3":          {RootOnly: true, ShellInputs: runsHooks},
	"fleet:drainAndReboot":   {RootOnly: true, ShellInputs: runsHooks, Change: "reboots with scripts", Windows: NeverRun},
	"fleet:drain":            {RootOnly: true, ShellInputs: runsHooks, Change: "draining", Windows: NeverRun, MacOS: NeverRun},
	"fleet:release":          {RootOnly: true, ShellInputs: runsHooks, Change: "draining", Windows: NeverRun, MacOS: NeverRun},
	"fleet:upgrade":          {RootOnly: true, Change: "upgrades", Windows: Tested, MacOS: NeverRun},
	"fleet:copy":             {RootOnly: true, Change: "file copies", Windows: Tested, MacOS: NeverRun},
	"fleet:copyV2":           {RootOnly: true, Change: "file copies with --delete", Windows: NeverRun, MacOS: NeverRun},
	"fleet:collect":          {RootOnly: true, Windows: Tested, MacOS: NeverRun},
	"fleet:storeFiles":       {RootOnly: true},
	"fleet:keepFiles":        {RootOnly: true},
	"fleet:describePackages": {RootOnly: true},
	"fleet:createSnapshot":   {RootOnly: true},
	"fleet:hardeningScan":    {RootOnly: true},
	"fleet:hardeningScanV2":  {RootOnly: true},
	"fleet:defaults":         {Windows: NeverRun, MacOS: NeverRun},
	"fleet:session":          {Change: "sessions", Windows: Tested, MacOS: NeverRun},
	"fleet:webhook":          {Secret: "integration", Windows: NeverRun, MacOS: NeverRun},

	"aws:applications": {WindowsOnly: true, RootOnly: true, Change: "MSI files", Windows: Tested},
	"aws:cloudWatch":   {Placeholder: true},
	"aws:psModule": {
		WindowsOnly: true, RootOnly: true, Shell: PowerShell, ShellInputs: runsScript,
		Change: "PowerShell modules", Windows: NeverRun,
	},

	// Hosts skip these. AWS-UpdateSSMAgent uses the second, which release 0.3.0 skips too, except on Windows.
	"aws:updateSsmAgent": {Windows: NeverRun, MacOS: NeverRun},
	"aws:updateAgent":    {SSMName: "aws:updateSsmAgent", Windows: NeverRun, MacOS: NeverRun},
}

// Implemented reports whether this release implements an action on any platform.
func Implemented(name string) bool {
	d, ok := All[name]
	return ok && !d.Placeholder
}
