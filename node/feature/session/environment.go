package session

import (
	"cmp"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"

	"fleet/node/system/process"
)

// maxBrought is how many variables a client may bring.
const maxBrought = 32

// mayBring reports whether a client may set a variable: those that say how he reads
// and writes, as sshd takes them on most systems.
func mayBring(name string) bool {
	return name == "LANG" || strings.HasPrefix(name, "LC_")
}

// systemFiles are where systems keep what each login gets, in lines of NAME=value.
// A later one counts.
var systemFiles = []string{"/etc/locale.conf", "/etc/default/locale", "/etc/environment"}

// defaultEnvironment is what a login has unless PAM sets something else.
func defaultEnvironment() []string {
	if runtime.GOOS == "windows" { // where any user can create \etc
		return nil
	}
	env := map[string]string{"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	for _, name := range systemFiles {
		readEnvironment(name, env)
	}
	return environmentList(env)
}

// environment is what describes the account, the connection and the channel.
func (c *channel) environment() []string {
	s, a := c.s, c.s.Account
	env := map[string]string{"FLEET_SESSION": string(s.ID)}
	if runtime.GOOS != "windows" {
		env["HOME"], env["USER"], env["LOGNAME"], env["SHELL"] = cmp.Or(a.Home, "/"), a.Name, a.Name, s.shell()
	}
	if c.agent != "" {
		env["SSH_AUTH_SOCK"] = c.agent
	}
	// Programs tell by these that they are used from afar.
	if from, port, err := net.SplitHostPort(s.from.String()); err == nil {
		if to, own, err := net.SplitHostPort(s.to.String()); err == nil {
			env["SSH_CLIENT"] = from + " " + port + " " + own
			env["SSH_CONNECTION"] = from + " " + port + " " + to + " " + own
		}
	}
	if t := c.terminal; t != nil {
		env["TERM"], env["SSH_TTY"] = t.term, t.name()
	}
	for _, v := range c.env {
		name, value, _ := strings.Cut(v, "=")
		env[name] = value
	}
	return environmentList(env)
}

func environmentList(env map[string]string) []string {
	var list []string
	for name, value := range env {
		if v := name + "=" + value; process.CheckEnv([]string{v}) == nil { // one that is not possible must not keep people out
			list = append(list, v)
		}
	}
	slices.Sort(list)
	return list
}

// readEnvironment adds what a file of the system sets, as pam_env reads it.
func readEnvironment(name string, env map[string]string) {
	b, err := os.ReadFile(name)
	if err != nil {
		return // most systems have one of them
	}
	for line := range strings.Lines(string(b)) {
		line = strings.TrimPrefix(strings.TrimSpace(line), "export ")
		name, value, ok := strings.Cut(line, "=")
		if !ok || strings.HasPrefix(line, "#") {
			continue
		}
		if n := len(value); n > 1 && (value[0] == '"' || value[0] == '\'') && value[n-1] == value[0] {
			value = value[1 : n-1]
		}
		env[strings.TrimSpace(name)] = value
	}
}
