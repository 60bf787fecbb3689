package session

import (
	"cmp"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"

	"fleet/node/system/process"
	"fleet/node/system/snaps"
)

// maxClientEnv is how many environment variables a client may set.
const maxClientEnv = 32

// acceptEnv reports whether a client may set a variable. Like sshd on most systems, it allows
// only locale variables.
func acceptEnv(name string) bool {
	return name == "LANG" || strings.HasPrefix(name, "LC_")
}

// systemFiles hold the system-wide login environment, as NAME=value lines. Later files take
// precedence.
var systemFiles = []string{"/etc/locale.conf", "/etc/default/locale", "/etc/environment"}

// defaultEnvironment returns the login environment, which PAM can override.
func defaultEnvironment() []string {
	if runtime.GOOS == "windows" { // skip the files in /etc: on Windows, any user can create \etc
		return nil
	}
	env := map[string]string{"PATH": snaps.ExtendPath("/", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")}
	for _, name := range systemFiles {
		readEnvironment(name, env)
	}
	return environmentList(env)
}

// environment returns the variables that describe the account, the connection and the channel.
func (c *channel) environment() []string {
	s := c.s
	env := map[string]string{"FLEET_SESSION": string(s.ID)}
	if runtime.GOOS != "windows" {
		env["HOME"] = cmp.Or(s.Account.Home, "/")
		env["USER"] = s.Account.Name
		env["LOGNAME"] = s.Account.Name
		env["SHELL"] = s.shell()
	}
	if c.agent != "" {
		env["SSH_AUTH_SOCK"] = c.agent
	}

	// Programs use these to detect a remote session.
	if from, port, err := net.SplitHostPort(s.from.String()); err == nil {
		if to, own, err := net.SplitHostPort(s.to.String()); err == nil {
			env["SSH_CLIENT"] = from + " " + port + " " + own
			env["SSH_CONNECTION"] = from + " " + port + " " + to + " " + own
		}
	}

	if t := c.terminal; t != nil {
		env["TERM"] = t.term
		env["SSH_TTY"] = t.name()
	}
	for _, v := range c.env {
		name, value, _ := strings.Cut(v, "=")
		env[name] = value
	}

	if c.plain { // environmentList would omit it, because it runs code
		return append(environmentList(env), "PROMPT_COMMAND=bind 'set enable-bracketed-paste off' 2>/dev/null")
	}
	return environmentList(env)
}

func environmentList(env map[string]string) []string {
	var list []string
	for name, value := range env {
		if v := name + "=" + value; process.CheckEnv([]string{v}) == nil { // an invalid variable must not prevent the login
			list = append(list, v)
		}
	}
	slices.Sort(list)
	return list
}

// readEnvironment adds the variables in a file to env, parsing it as pam_env does.
func readEnvironment(name string, env map[string]string) {
	b, err := os.ReadFile(name)
	if err != nil {
		return // most systems have only some of these files
	}

	for line := range strings.Lines(string(b)) {
		line = strings.TrimPrefix(strings.TrimSpace(line), "export ")
		name, value, ok := strings.Cut(line, "=")
		if !ok || strings.HasPrefix(line, "#") {
			continue
		}
		env[strings.TrimSpace(name)] = trimQuotes(value)
	}
}

// trimQuotes removes a matching pair of single or double quotes around a value.
func trimQuotes(value string) string {
	if len(value) < 2 {
		return value
	}
	last := len(value) - 1
	startsWithQuote := value[0] == '"' || value[0] == '\''
	if startsWithQuote && value[last] == value[0] {
		return value[1:last]
	}
	return value
}
