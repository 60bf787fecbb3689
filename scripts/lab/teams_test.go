//go:build lab && linux

package lab_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

const restartDocument = `schemaVersion: "2.2"
parameters:
  Service: {type: String, allowedValues: [app, cache, postgres]}
mainSteps:
  - action: aws:runShellScript
    name: restart
    inputs:
      runCommand: ["touch /root/restarted-{{ Service }}"]
`

// teams is a fleet whose operators have their credentials on desk, which has not joined.
type teams struct {
	t     *testing.T
	lab   *lab.Lab
	admin *lab.Host
	desk  *lab.Host
}

func newTeams(t *testing.T) *teams {
	l := lab.New(t, lab.Options{Hosts: 5, Names: []string{"ctl1", "web1", "web2", "db1", "desk"}})
	f := &teams{t: t, lab: l, admin: l.Host("ctl1"), desk: l.Host("desk")}
	f.admin.Fleet("init", "--name", "acme", "--root-key", lab.RootKey, "--enroll-only").OK()
	f.admin.StartAgent()
	f.admin.WaitReady()
	f.admin.Fleet("node", "label", "ctl1", "role=web").OK() // a voter, which the web team must not reach
	for _, name := range []string{"web1", "web2", "db1"} {
		h := l.Host(name)
		f.admin.Fleet("activation", "create", "--label", "role="+strings.TrimRight(name, "12"), "--label", "env=prod", "--token-file", "/root/"+name).OK()
		f.admin.CopyTo(h, "/root/"+name)
		h.Fleet("join", "--token-file", "/root/"+name, "--enroll-only").OK()
		h.StartAgent()
		h.WaitReady()
	}
	f.admin.WriteFile("/root/Restart-App.yaml", restartDocument)
	f.admin.Sh(`set -e; cd /root
fleet document put Restart-App.yaml
for team in web db; do
	fleet role put $team-ops --may SendCommand,DefineParameter,GetSecrets,AddTagsToResource,CreateLease --label role=$team --path /$team/
	fleet operator add $team-team --role $team-ops --new $team-team.key
done
fleet role put helpdesk --may SendCommand --label env=prod --document Restart-App --parameter Service=app --parameter Service=cache
fleet operator add helpdesk --role helpdesk --new helpdesk.key
fleet inventory collect`).OK()
	for _, name := range []string{"web-team", "db-team", "helpdesk"} {
		f.admin.CopyTo(f.desk, "/root/"+name+".key")
	}
	return f
}

// as runs a shell line on desk with an operator's credential.
func (f *teams) as(operator, line string) lab.Result {
	f.t.Helper()
	return f.desk.Sh("cd /root; export FLEET_CREDENTIAL=/root/" + operator + ".key; " + line)
}

// wantFile checks on the hosts themselves which of them have a file.
func (f *teams) wantFile(path string, want ...string) {
	f.t.Helper()
	var have []string
	for _, h := range f.lab.Hosts() {
		if h.Run("test", "-e", path).Code == 0 {
			have = append(have, h.Name())
		}
	}
	if !slices.Equal(have, want) {
		f.t.Errorf("%s is on %v, want %v", path, have, want)
	}
}

// everything prints all that an operator can list, with the output of each command.
const everything = `fleet node ls -o json; fleet status; fleet session ls -o json; fleet param ls -o json
fleet query 'select * from node' -o json; fleet patch status; fleet command ls -o json
for id in $(fleet command ls -o name); do fleet command show "$id"; fleet command show "$id" -o json; done
fleet run --generate-bash-completion; true`

// TestTeams has a web team, a database team and a help desk share one fleet.
func TestTeams(t *testing.T) {
	t.Parallel()
	f := newTeams(t)
	const denied = 4

	for team, hosts := range map[string][]string{"web": {"web1", "web2"}, "db": {"db1"}} {
		operator := team + "-team"
		f.as(operator, "fleet run --all -- 'touch /root/by-"+team+"; echo output-of-"+team+"'").OK()
		f.wantFile("/root/by-"+team, hosts...)
		f.as(operator, "fleet exec "+hosts[0]+" -- echo session-of-"+team).OK().Has("session-of-" + team)
		f.as(operator, "fleet param put /"+team+"/port 8080 && printf secret-of-"+team+" | fleet param put /"+team+"/password --secret").OK()
		f.as(operator, "fleet param get /"+team+"/password").OK().Has("secret-of-" + team)
		f.as(operator, "fleet node label "+hosts[0]+" release=7").OK()
	}
	f.admin.Fleet("run", "--all", "--", "hostname").OK()

	for _, line := range []string{
		"fleet run db1 -- touch /root/intruder",
		"fleet run ctl1 -- touch /root/intruder",
		"fleet node label db1 role=web",
		"fleet node label web1 role=db",
		"fleet param get /db/password",
		"fleet param put /db/port 1",
		"fleet lease create spy --role db-ops --until 1h --new spy.key",
	} {
		f.as("web-team", line).Want(denied)
	}
	f.as("web-team", "fleet exec db1 -- touch /root/intruder").Want(255)
	f.as("db-team", "fleet run web1 -- touch /root/intruder").Want(denied)

	f.as("helpdesk", "fleet run --all --document Restart-App Service=app").OK()
	f.wantFile("/root/restarted-app", "web1", "web2", "db1")
	f.as("helpdesk", "fleet run db1 --document Restart-App Service=postgres").Want(denied).Has("parameter Service")
	f.as("helpdesk", "fleet run db1 -- touch /root/intruder").Want(denied).Has("only document Restart-App")
	f.as("helpdesk", "fleet exec db1 -- touch /root/intruder").Want(255)
	f.admin.Sh("sed -i 's/restarted-/intruder #/' /root/Restart-App.yaml && fleet document put /root/Restart-App.yaml").OK()
	f.as("helpdesk", "fleet run db1 --document Restart-App Service=app").Want(denied).Has("different version")
	f.wantFile("/root/restarted-postgres")
	f.wantFile("/root/intruder")

	id := func(host string) string {
		status, err := f.lab.Host(host).Status()
		if err != nil {
			t.Fatal(err)
		}
		return string(status.InstanceId)
	}
	for _, c := range []struct {
		operator     string
		sees, hidden []string
	}{
		{"web-team", []string{"web1", id("web2"), "output-of-web", "session-of-web", "/web/port"}, []string{"db1", id("db1"), "-of-db", "/db/"}},
		{"db-team", []string{"db1", "output-of-db", "session-of-db", "/db/port"}, []string{"web1", "web2", id("web1"), id("web2"), "-of-web", "/web/"}},
		{"helpdesk", []string{"web1", "db1", "Restart-App"}, []string{"-of-web", "-of-db", "/web/", "/db/"}},
	} {
		r := f.as(c.operator, everything)
		for _, text := range slices.Concat(c.sees, c.hidden) {
			pattern := regexp.QuoteMeta(text)
			if text == "db1" { // random hexadecimal IDs can contain these characters
				pattern = `\bdb1\b`
			}
			if got, want := regexp.MustCompile(pattern).MatchString(r.Stdout+r.Stderr), slices.Contains(c.sees, text); got != want {
				t.Errorf("%s sees %q: %v, want %v\n%s%s", c.operator, text, got, want, r.Stdout, r.Stderr)
			}
		}
	}

	f.as("web-team", "fleet lease create ci --role web-ops --until 1h --new ci.key").OK()
	session := f.desk.Start("env", "FLEET_CREDENTIAL=/root/ci.key", "fleet", "exec", "web1", "--", "sh", "-c", "echo opened; exec sleep 31415")
	session.WaitLog("opened")
	f.as("web-team", "fleet revoke ci --yes").OK()
	f.lab.Wait("the end of the lease's session", 30*time.Second, func() bool {
		return !session.Running() && f.lab.Host("web1").Run("pgrep", "-f", "^sleep 31415").Code != 0
	})
	f.as("ci", "fleet node ls").Want(denied)
}
