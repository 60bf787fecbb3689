package document

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
)

// Values of a Session document's sessionType.
const (
	SessionShell          = "Standard_Stream"
	SessionInteractive    = "InteractiveCommands"
	SessionNonInteractive = "NonInteractiveCommands"
	SessionPort           = "Port"
)

// SessionSchema is the only schema version of Session documents.
const SessionSchema = "1.0"

// Upper limits of a session's numeric settings.
const (
	maxIdleMinutes    = 60
	maxSessionMinutes = 24 * 60
	maxSessionPort    = 65535
)

var (
	sessionTypes     = []string{SessionShell, SessionInteractive, SessionNonInteractive, SessionPort}
	sessionPlatforms = []string{"linux", "macos", "windows"}
	sessionPortKeys  = []string{"portNumber", "localPortNumber", "host", "type"}
	sessionInputs    = []string{
		"runAsEnabled", "runAsDefaultUser", "idleSessionTimeout", "maxSessionDuration", "shellProfile", "kmsKeyId",
		"s3BucketName", "s3KeyPrefix", "s3EncryptionEnabled", "cloudWatchLogGroupName", "cloudWatchEncryptionEnabled", "cloudWatchStreamingEnabled",
	}
)

// Session is a parsed Session document. Hosts never see one: the client turns it into the
// options of an ordinary session, so it neither grants nor restricts anything.
type Session struct {
	Description string
	Type        string
	Parameters  map[string]Parameter
	Warnings    []string

	// LogInputs names the inputs that ask for the session to be logged in AWS. They have no effect.
	LogInputs []string

	tree map[string]any // the document as parsed, with its references still in place
}

// SessionSettings are what a Session document specifies, with its parameters substituted.
type SessionSettings struct {
	Inputs   *SessionInputs            // nil if the document has none
	Commands map[string]SessionCommand // by platform in lower case
	Port     map[string]string         // the properties of a Port session
}

// SessionInputs are the preferences of a session. A duration is 0 if it is not set.
type SessionInputs struct {
	RunAs                        bool
	User                         string
	Idle, MaxDuration            time.Duration
	LinuxProfile, WindowsProfile string
}

// A SessionCommand is what a session runs on one platform.
type SessionCommand struct {
	Script   string
	Elevated bool
}

// ParseSession parses a Session document in JSON or YAML. Errors are like those of Parse.
func ParseSession(content []byte) (*Session, error) {
	tree, at, problems := readTree(content)
	if len(content) > MaxContent {
		// readTree reports the size as its only problem. It needs an error code of its own.
		return nil, fleet.CodeErrorf(fleet.TooLarge, codeSize, "session document: %s", problems[0])
	}

	r := &sessionReader{reader: reader{problems}, unresolved: true}
	d := &Session{Parameters: map[string]Parameter{}}
	if problems == nil {
		r.readDocument(spot{at: at}, d, tree)
	}

	for _, p := range r.problems {
		if !p.Warning {
			return nil, fleet.CodeErrorf(fleet.Invalid, codeContent, "session document: %s", p)
		}
		d.Warnings = append(d.Warnings, p.String())
	}
	return d, nil
}

// Resolve validates a caller's parameters and substitutes them. As in SSM, values are inserted
// as text: the caller could run any command in a session anyway.
func (s *Session) Resolve(given map[string][]string) (*SessionSettings, error) {
	for name := range given {
		if IsCarried(name) { // Document.resolveValues would ignore it
			return nil, fleet.CodeErrorf(fleet.Invalid, codeParameters, "the document has no parameter %q", name)
		}
	}

	// Validate as for a Command document. No Find is needed: ParseSession rejects stored parameters.
	declared := &Document{Parameters: s.Parameters}
	values, err := declared.resolveValues(given, nil)
	if err != nil {
		return nil, err
	}
	substitution := &resolver{values: values}
	tree := substitution.replace(s.tree).(map[string]any)

	r := new(sessionReader)
	settings := r.settings(spot{}, s.Type, tree)
	if i := slices.IndexFunc(r.problems, func(p Problem) bool { return !p.Warning }); i >= 0 {
		return nil, fleet.CodeErrorf(fleet.Invalid, codeParameters, "%s", r.problems[i])
	}
	return settings, nil
}

// A sessionReader reads the settings of a Session document. That happens twice: in ParseSession
// only to find errors, and in Resolve with the parameters substituted.
//
// Its methods take a map m of the document and its position s. They record errors in the embedded
// reader and continue, instead of returning them.
type sessionReader struct {
	reader
	unresolved bool // values that refer to parameters cannot be checked yet
}

// readDocument validates a whole document and fills in d.
func (r *sessionReader) readDocument(s spot, d *Session, tree any) {
	m := r.object(s, tree)
	r.checkKeys(s, m, []string{"schemaVersion", "description", "sessionType", "parameters", "inputs", "properties"}, nil)
	if version := asText(m["schemaVersion"]); version != SessionSchema && version != "1" { // unquoted, 1.0 is a number
		r.fail(s.key("schemaVersion"), "expected %q", SessionSchema)
	}

	d.tree = m
	d.Description = r.text(s, m, "description")
	d.Type = r.text(s, m, "sessionType")
	if !slices.Contains(sessionTypes, d.Type) {
		r.fail(s.key("sessionType"), "expected one of %s", strings.Join(sessionTypes, ", "))
	}

	r.rejectStored(s, m)

	at, parameters := r.section(s, m, "parameters", nil)
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		if !parameterName().MatchString(name) || IsCarried(name) {
			r.fail(at.key(name), "a parameter name must be 1 to 128 letters and digits, and not be reserved by fleet")
		}
		p := r.parameter(at.key(name), parameters[name])
		d.Parameters[name] = p

		// A default that is JSON text has only now been decoded, and its escapes could hide a reference.
		r.rejectStored(at.key(name), p.Default)
		if p.Interpolation != ByDefault && p.Interpolation != AsText {
			r.fail(at.key(name), "a session document inserts values only as text: remove interpolationType")
		}
	}

	r.settings(s, d.Type, m) // only to record errors

	inputs, _ := m["inputs"].(map[string]any)
	for _, key := range []string{"s3BucketName", "cloudWatchLogGroupName"} {
		if name, _ := inputs[key].(string); name != "" { // Terraform sends null for an unset input
			d.LogInputs = append(d.LogInputs, key)
		}
	}
}

// rejectStored records an error if v refers to a stored parameter. Anyone who can write that
// parameter would run code in other people's sessions.
func (r *sessionReader) rejectStored(s spot, v any) {
	if references := storeReferences(v); len(references) > 0 {
		r.fail(s, "references to stored parameters are not supported: %s", clip(references[0]))
	}
}

// section returns the optional map at key, and checks its keys unless known is nil.
func (r *sessionReader) section(s spot, m map[string]any, key string, known []string) (spot, map[string]any) {
	s = s.key(key)
	if m[key] == nil {
		return s, nil
	}

	m = r.object(s, m[key])
	if known != nil {
		r.checkKeys(s, m, known, nil)
	}
	return s, m
}

func (r *sessionReader) settings(s spot, sessionType string, m map[string]any) *SessionSettings {
	settings := &SessionSettings{Commands: map[string]SessionCommand{}}
	inputsAt, inputs := r.section(s, m, "inputs", sessionInputs)
	if len(inputs) > 0 {
		settings.Inputs = r.preferences(inputsAt, inputs)
	}

	// The properties describe the port of a Port session, and otherwise a command for each platform.
	if sessionType == SessionPort {
		settings.Port = r.port(r.section(s, m, "properties", sessionPortKeys))
		return settings
	}

	propertiesAt, properties := r.section(s, m, "properties", sessionPlatforms)
	for _, platform := range sessionPlatforms {
		at, fields := r.section(propertiesAt, properties, platform, []string{"commands", "runAsElevated"})
		if command := r.command(at, fields); command.Script != "" {
			settings.Commands[platform] = command
		}
	}

	if len(settings.Commands) == 0 && sessionType != SessionShell {
		r.fail(propertiesAt, "%s requires commands for at least one of %s", sessionType, strings.Join(sessionPlatforms, ", "))
	}
	return settings
}

func (r *sessionReader) command(s spot, m map[string]any) SessionCommand {
	lines, ok := Strings(m["commands"])
	if !ok && m["commands"] != nil {
		r.fail(s.key("commands"), "expected a string or a list of strings")
	}
	return SessionCommand{Script: strings.Join(lines, "\n"), Elevated: r.flag(s, m, "runAsElevated")}
}

func (r *sessionReader) preferences(s spot, m map[string]any) *SessionInputs {
	if r.text(s, m, "kmsKeyId") != "" {
		r.warn(s.key("kmsKeyId"), "has no effect; sessions are encrypted with TLS and SSH")
	}

	at, profiles := r.section(s, m, "shellProfile", []string{"linux", "windows"})
	inputs := &SessionInputs{
		RunAs:          r.flag(s, m, "runAsEnabled"),
		User:           r.text(s, m, "runAsDefaultUser"),
		Idle:           time.Duration(r.number(s, m, "idleSessionTimeout", 1, maxIdleMinutes)) * time.Minute,
		MaxDuration:    time.Duration(r.number(s, m, "maxSessionDuration", 1, maxSessionMinutes)) * time.Minute,
		LinuxProfile:   r.text(at, profiles, "linux"),
		WindowsProfile: r.text(at, profiles, "windows"),
	}

	// In AWS, the account can come from a tag of the caller.
	if inputs.RunAs && inputs.User == "" {
		r.warn(s.key("runAsEnabled"), "fleet has no SSMSessionRunAs tag, so set runAsDefaultUser, or start sessions with --target USER@ID")
	}
	return inputs
}

func (r *sessionReader) port(s spot, m map[string]any) map[string]string {
	port := map[string]string{}
	for _, key := range sessionPortKeys {
		if text := r.text(s, m, key); text != "" {
			port[key] = text
		}
	}

	// The ports are returned as text, so these calls only check their range.
	r.number(s, m, "localPortNumber", 0, maxSessionPort)
	r.number(s, m, "portNumber", 1, maxSessionPort)
	if port["portNumber"] == "" {
		r.fail(s, "a Port session requires portNumber")
	}
	if kind := r.literal(s, m, "type"); kind != "" && kind != "LocalPortForwarding" {
		r.fail(s.key("type"), "expected LocalPortForwarding")
	}
	return port
}

// literal is like text, but returns "" for a value that is not known yet.
func (r *sessionReader) literal(s spot, m map[string]any, key string) string {
	if r.unresolved && isTemplate(m[key]) {
		return ""
	}
	return r.text(s, m, key)
}

func (r *sessionReader) flag(s spot, m map[string]any, key string) bool {
	text := cmp.Or(strings.ToLower(r.literal(s, m, key)), "false")
	if text != "true" && text != "false" {
		r.fail(s.key(key), "expected true or false")
	}
	return text == "true"
}

// number returns 0 for an absent or empty value.
func (r *sessionReader) number(s spot, m map[string]any, key string, low, high uint64) uint64 {
	text := r.literal(s, m, key)
	if text == "" {
		return 0
	}

	n, err := strconv.ParseUint(text, 10, 16)
	if err != nil || n < low || n > high {
		r.fail(s.key(key), "expected a number from %d to %d", low, high)
	}
	return n
}
