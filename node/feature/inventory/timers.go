package inventory

import (
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/inventoryspec"
)

// timers lists cron jobs and systemd timers.
func (h host) timers() ([]inventoryspec.Timer, error) {
	jobs, err := h.crontabJobs()
	if err != nil {
		return nil, err
	}
	scripts, err := h.periodicScripts()
	if err != nil {
		return nil, err
	}
	units, err := h.unitTimers()
	return slices.Concat(jobs, scripts, units), err
}

// crontabJobs lists the jobs in the system's crontabs, and then those in the users' crontabs.
func (h host) crontabJobs() ([]inventoryspec.Timer, error) {
	var list []inventoryspec.Timer
	addCrontab := func(file, owner string) (err error) {
		list, err = h.appendCronJobs(list, file, owner)
		return err
	}

	if h.has("/etc/crontab") {
		if err := addCrontab("/etc/crontab", systemCrontab); err != nil {
			return nil, err
		}
	}
	err := h.eachFile("/etc/cron.d", func(name string) error {
		if strings.ContainsAny(name, ".~") {
			return nil // cron ignores these backup files from packages and editors
		}
		return addCrontab("/etc/cron.d/"+name, systemCrontab)
	})
	if err != nil {
		return nil, err
	}

	for _, folder := range []string{"/var/spool/cron/crontabs", "/var/spool/cron", "/etc/crontabs"} { // Debian, Red Hat, Alpine
		if folder == "/etc/crontabs" && h.has("/var/spool/cron/crontabs") {
			continue // the same directory, through a symlink
		}
		// Each file is named after the user who owns it.
		err := h.eachFile(folder, func(user string) error { return addCrontab(folder+"/"+user, user) })
		if err != nil {
			return nil, err
		}
	}
	return list, nil
}

// systemCrontab is passed as the owner of a crontab in which each job names its own account.
const systemCrontab = ""

// appendCronJobs appends the jobs of one crontab to list. A job is named after its file and its
// position there, not counting comments and blank lines.
func (h host) appendCronJobs(list []inventoryspec.Timer, file, owner string) ([]inventoryspec.Timer, error) {
	lines, err := h.lines(file)
	if err != nil {
		return nil, fmt.Errorf("crontab: %w", err)
	}
	for i, line := range lines {
		job, isJob := parseCron(line, owner)
		if isJob && len(list) <= inventoryspec.MaxRows {
			job.Name = fmt.Sprintf("%s %d", file, i+1)
			list = append(list, job)
		}
	}
	return list, nil
}

// periodicScripts lists the scripts in directories such as /etc/cron.daily.
func (h host) periodicScripts() ([]inventoryspec.Timer, error) {
	var list []inventoryspec.Timer
	for _, period := range []string{"hourly", "daily", "weekly", "monthly"} {
		err := h.eachFile("/etc/cron."+period, func(name string) error {
			if !strings.HasPrefix(name, ".") {
				script := "/etc/cron." + period + "/" + name
				list = append(list, inventoryspec.Timer{
					Name:     script,
					Manager:  "cron",
					Schedule: "@" + period,
					Owner:    "root",
					Command:  script,
					Enabled:  inventoryspec.Yes(true),
				})
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return list, nil
}

func (h host) eachFile(folder string, f func(name string) error) error {
	entries, err := h.list(folder)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.Type().IsRegular() || e.Type() == fs.ModeSymlink {
			if err := f(e.Name()); err != nil {
				return err
			}
		}
	}
	return nil
}

// parseCron parses a crontab line. If owner is systemCrontab, the line names the account before
// the command:
//
//	0 3 * * * /usr/bin/backup     in a user's crontab
//	@daily root /usr/bin/backup   in a system crontab
func parseCron(line, owner string) (inventoryspec.Timer, bool) {
	scheduleFields := 5 // minute, hour, day, month and weekday
	if strings.HasPrefix(line, "@") {
		scheduleFields = 1
	} else if line == "" || !strings.ContainsRune("0123456789*", rune(line[0])) {
		return inventoryspec.Timer{}, false // not a job, for example a variable assignment
	}

	schedule := make([]string, scheduleFields)
	rest := line
	for i := range schedule {
		schedule[i], rest = cutCronField(rest)
	}
	if owner == systemCrontab {
		owner, rest = cutCronField(rest)
	}
	if rest == "" {
		return inventoryspec.Timer{}, false
	}
	return inventoryspec.Timer{
		Manager:  "cron",
		Schedule: strings.Join(schedule, " "),
		Owner:    owner,
		Command:  hideSecrets(rest),
		Enabled:  inventoryspec.Yes(true),
	}, true
}

// cutCronField splits text at its first run of spaces and tabs.
func cutCronField(text string) (field, rest string) {
	i := strings.IndexAny(text, " \t")
	if i < 0 {
		return text, ""
	}
	return text[:i], strings.TrimLeft(text[i:], " \t")
}

// unitFolders is systemd's unit search path. A unit in an earlier directory overrides one of
// the same name in a later one.
var unitFolders = []string{
	"/etc/systemd/system", "/run/systemd/system", "/usr/local/lib/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system",
}

// unitTimers lists the systemd timers. The link that enables a timer can be in any of unitFolders,
// so Enabled is set only after all of them have been read.
func (h host) unitTimers() ([]inventoryspec.Timer, error) {
	var list []inventoryspec.Timer
	enabled, seen := map[string]bool{}, map[string]bool{}
	for _, folder := range unitFolders {
		entries, err := h.list(folder)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if strings.HasSuffix(e.Name(), ".wants") { // a symlink in this directory enables a unit
				wanted, err := h.list(folder + "/" + e.Name())
				if err != nil {
					return nil, err
				}
				for _, w := range wanted {
					enabled[w.Name()] = true
				}
				continue
			}

			if !strings.HasSuffix(e.Name(), ".timer") || seen[e.Name()] {
				continue
			}
			seen[e.Name()] = true
			lines, err := h.lines(folder + "/" + e.Name())
			if err != nil || strings.HasSuffix(e.Name(), "@.timer") {
				continue // masked by a link to /dev/null, or a template
			}
			list = append(list, parseTimer(e.Name(), lines))
		}
	}

	for i := range list {
		list[i].Enabled = inventoryspec.Yes(enabled[list[i].Name])
	}
	return list, nil
}

// parseTimer parses a timer unit.
func parseTimer(name string, lines []string) inventoryspec.Timer {
	t := inventoryspec.Timer{Name: name, Manager: "systemd", Owner: "root", Command: strings.TrimSuffix(name, path.Ext(name)) + ".service"}
	var when []string
	for _, line := range lines {
		key, value, _ := strings.Cut(line, "=")
		key, value = strings.TrimSpace(key), strings.TrimSpace(value)
		switch {
		case key == "Unit" && value != "":
			t.Command = value
		case key == "OnCalendar" && value != "":
			when = append(when, value)
		case strings.HasPrefix(key, "On") && strings.HasSuffix(key, "Sec") && value != "": // such as OnBootSec=15min
			when = append(when, key+"="+value)
		}
	}
	t.Schedule = strings.Join(when, "; ")
	return t
}

// The parts of the pattern secrets. In the examples, X is the credential.
const (
	secretName  = `[\w-]*(?:password|passwd|passphrase|secret|token|api_?-?key|credential)[\w-]*`
	secretValue = `(?:"[^"]*"|'[^']*'|[^\s"']+)` // "X", 'X' or X

	secretAssignment = secretName + `["']?[=:]\s*` // the start of DB_TOKEN=X or "token": X
	secretOption     = `--?` + secretName + `\s+`  // the start of --password X

	// Group 1 is the text before X.
	namedSecret = `(` + secretAssignment + `|` + secretOption + `)` + secretValue

	// In https://name:X@host, group 2 is "://name:", and group 3 is "@".
	passwordInURL = `(://[^\s/:@]*:)[^\s/@]+(@)`
)

// secrets matches credentials in command lines. Its groups have the text that hideSecrets keeps.
var secrets = lazyregexp.New(`(?i)` + namedSecret + `|` + passwordInURL)

// hideSecrets redacts apparent credentials, because anyone who can query the inventory sees the text.
func hideSecrets(s string) string {
	return secrets.ReplaceAllString(s, "${1}${2}***${3}")
}
