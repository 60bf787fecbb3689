package gateway

import (
	"cmp"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	"fleet/node/gateway/datachannel"
	"fleet/node/lib/awsjson"
)

const (
	sessionShellDocument = "SSM-SessionManagerRunShell"

	// The plugin's session types.
	sessionTypeShell          = "Standard_Stream"
	sessionTypeInteractive    = "InteractiveCommands"
	sessionTypeNonInteractive = "NonInteractiveCommands"
	sessionTypePort           = "Port"
)

// sessionDocuments are the session documents of SSM that fleet supports.
var sessionDocuments = map[string]struct {
	sessionType string
	parameters  map[string]string // with their defaults; one without a default is required
}{
	sessionShellDocument:                         {sessionTypeShell, nil},
	"AWS-StartInteractiveCommand":                {sessionTypeInteractive, map[string]string{"command": ""}},
	"AWS-StartNonInteractiveCommand":             {sessionTypeNonInteractive, map[string]string{"command": ""}},
	"AWS-StartSSHSession":                        {sessionTypePort, map[string]string{"portNumber": "22"}},
	"AWS-StartPortForwardingSession":             {sessionTypePort, map[string]string{"portNumber": "80", "localPortNumber": "0"}},
	"AWS-StartPortForwardingSessionToRemoteHost": {sessionTypePort, map[string]string{"portNumber": "80", "localPortNumber": "0", "host": ""}},
}

func sessionDocumentNames() []string { return slices.Sorted(maps.Keys(sessionDocuments)) }

// A sessionPlan is a session document with its parameter values.
type sessionPlan struct {
	datachannel.Handshake
	document string
	command  string // empty for a shell
	address  string // address that the host connects to
}

func planSession(name string, given map[string][]string) (*sessionPlan, error) {
	name = cmp.Or(documentKind.withoutARN(name), sessionShellDocument)
	document, found := sessionDocuments[name]
	if !found {
		return nil, awsjson.Errorf("InvalidDocument", "fleet does not support the session document %s: expected one of %s", name, strings.Join(sessionDocumentNames(), ", "))
	}
	values := map[string]string{}
	maps.Copy(values, document.parameters)
	for _, key := range slices.Sorted(maps.Keys(given)) {
		if _, known := values[key]; !known {
			return nil, unsupported("the parameter %q of %s", key, name)
		}
		if len(given[key]) != 1 {
			return nil, awsjson.Invalidf("the parameter %s requires exactly one value", key)
		}
		values[key] = given[key][0]
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		port, err := strconv.ParseUint(values[key], 10, 16)
		switch {
		case values[key] == "":
			return nil, awsjson.Invalidf("%s requires the parameter %s", name, key)
		case key == "portNumber" && (err != nil || port == 0), key == "localPortNumber" && err != nil:
			return nil, awsjson.Invalidf("invalid %s %.40q: expected a port number", key, values[key])
		}
	}

	plan := &sessionPlan{Handshake: datachannel.Handshake{SessionType: document.sessionType}, document: name, command: values["command"]}
	if document.sessionType == sessionTypePort {
		plan.address, plan.Properties = net.JoinHostPort(cmp.Or(values["host"], "localhost"), values["portNumber"]), values
		if values["localPortNumber"] != "" {
			values["type"] = datachannel.LocalPortForwarding
		}
	}
	return plan, nil
}
