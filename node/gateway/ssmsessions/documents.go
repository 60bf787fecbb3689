package ssmsessions

// In SSM, a session document determines whether a session runs a shell, runs a command or forwards a
// port. This file resolves the document and parameters of a StartSession request to a sessionPlan.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/datachannel"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/sessions"
)

const (
	// sessionShellDocument is the default document. If it is stored, its inputs are the
	// preferences for all documents that have none.
	sessionShellDocument = objects.SessionPreferences
)

// The standard documents in YAML, without their schemaVersion.
const (
	shellSession          = "sessionType: " + document.SessionShell
	interactiveSession    = "sessionType: " + document.SessionInteractive + commandSettings
	nonInteractiveSession = "sessionType: " + document.SessionNonInteractive + commandSettings

	commandSettings = `
parameters: {command: {type: String, minChars: 1}}
properties: {linux: {commands: "{{command}}"}, macos: {commands: "{{command}}"}, windows: {commands: "{{command}}"}}`

	sshSession = "sessionType: " + document.SessionPort + `
parameters: {portNumber: {type: String, default: "22"}}
properties: {portNumber: "{{portNumber}}"}`

	forwardingSession = "sessionType: " + document.SessionPort + `
parameters: {portNumber: {type: String, default: "80"}, localPortNumber: {type: String, default: "0"}}
properties: {portNumber: "{{portNumber}}", localPortNumber: "{{localPortNumber}}", type: LocalPortForwarding}`

	remoteForwardingSession = "sessionType: " + document.SessionPort + `
parameters: {portNumber: {type: String, default: "80"}, localPortNumber: {type: String, default: "0"}, host: {type: String, minChars: 1}}
properties: {portNumber: "{{portNumber}}", localPortNumber: "{{localPortNumber}}", type: LocalPortForwarding, host: "{{host}}"}`
)

// standardSessions has the session documents that SSM provides, by name.
var standardSessions = map[string]string{
	sessionShellDocument:                         shellSession,
	"AWS-StartInteractiveCommand":                interactiveSession,
	"AWS-StartNonInteractiveCommand":             nonInteractiveSession,
	"AWS-StartSSHSession":                        sshSession,
	"AWS-StartPortForwardingSession":             forwardingSession,
	"AWS-StartPortForwardingSessionToRemoteHost": remoteForwardingSession,
}

func sessionDocumentNames() []string { return slices.Sorted(maps.Keys(standardSessions)) }

// A sessionPlan is a session document with its parameter values.
type sessionPlan struct {
	datachannel.Handshake
	document.SessionInputs
	document string
	command  string // empty for a shell
	profile  string // typed into the shell when it starts
	address  string // address that the host connects to
}

// resolveSession returns the type and the settings of a stored or standard session document.
func resolveSession(
	stored map[string]*fleet.DefinitionView, name string, given map[string][]string,
) (string, *document.SessionSettings, error) {
	content := []byte("schemaVersion: '1.0'\n" + standardSessions[name])
	if stored[name] != nil {
		content = stored[name].Bytes()
	}

	d, err := document.ParseSession(content)
	if err != nil {
		return "", nil, fmt.Errorf("%s: %w", name, err)
	}
	settings, err := d.Resolve(given)
	if err != nil {
		return "", nil, fleet.CodeErrorf(fleet.Invalid, awsjson.Validation, "%s: %w", name, err)
	}
	return d.Type, settings, nil
}

func planSession(ctx context.Context, c *call.Call, req *model.StartSessionRequest) (*sessionPlan, error) {
	name := cmp.Or(objects.Document.WithoutARN(req.DocumentName), sessionShellDocument)
	names := slices.Compact([]string{name, sessionShellDocument}) // the default document has the preferences
	const withContents = true
	stored, err := objects.FindVersions(ctx, c.API, objects.SessionDocument, withContents, names...)
	if err != nil {
		return nil, err
	}

	exists := stored[name] != nil || standardSessions[name] != ""
	if !exists || strings.Contains(name, ":") { // the fleet parses a colon as a version selector
		return nil, awsjson.Errorf(objects.SessionDocument.Missing, "session document %s does not exist", name).
			WithHint("create it, or use one of %s", strings.Join(sessionDocumentNames(), ", "))
	}

	sessionType, settings, err := resolveSession(stored, name, req.Parameters)
	if err != nil {
		return nil, err
	}
	if settings.Inputs == nil && name != sessionShellDocument {
		_, preferences, err := resolveSession(stored, sessionShellDocument, nil)
		if err != nil {
			return nil, err
		}
		settings.Inputs = preferences.Inputs
	}

	plan := &sessionPlan{
		Handshake:     datachannel.Handshake{SessionType: sessionType, Properties: settings.Port},
		SessionInputs: shapes.ValueOr(settings.Inputs, document.SessionInputs{}),
		document:      name,
	}
	plan.Handshake.Optional = sessionType == document.SessionShell || sessionType == document.SessionInteractive
	if sessionType == document.SessionPort {
		plan.address = net.JoinHostPort(cmp.Or(settings.Port["host"], "localhost"), settings.Port["portNumber"])
		plan.RunAs = false
		return plan, nil
	}

	platform, err := sessionPlatform(ctx, c, req.Target)
	if err != nil {
		return nil, err
	}
	return plan, plan.chooseProgram(settings.Commands, platform)
}

// sessionPlatform returns the platform of a session's target in lower case.
func sessionPlatform(ctx context.Context, c *call.Call, target string) (string, error) {
	host, _, err := sessions.ParseTarget(target, "")
	if err != nil {
		return "", err
	}
	const brief = true // without the ping status
	n, err := targeting.FindNode(ctx, c, host, brief)
	if err != nil {
		return "", awserr.Recode(err, fleet.NotFound, awserr.TargetNotConnected)
	}
	return strings.ToLower(cmp.Or(n.Platform, document.PlatformLinux)), nil
}

// chooseProgram selects the command or shell profile for a platform.
func (p *sessionPlan) chooseProgram(commands map[string]document.SessionCommand, platform string) error {
	command, found := commands[platform]
	if !found && p.SessionType != document.SessionShell {
		return awsjson.Invalidf("session document %s has no commands for %s", p.document, platform)
	}

	isWindows := strings.EqualFold(platform, document.PlatformWindows)
	p.command = command.Script
	if command.Elevated || isWindows { // as in SSM
		p.RunAs = false
	}

	if found {
		return nil // profiles apply only to shells
	}

	// The profile is typed into the shell, so each line ends with Enter, which is "\r" on Windows.
	switch {
	case isWindows && p.WindowsProfile != "":
		p.profile = strings.NewReplacer("\r\n", "\r", "\n", "\r").Replace(p.WindowsProfile + "\n")
	case !isWindows && p.LinuxProfile != "":
		p.profile = p.LinuxProfile + "\n"
	}
	return nil
}
