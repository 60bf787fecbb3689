//go:build lab && linux

package lab_test

import (
	"testing"
	"time"

	"fleet/scripts/lab"
)

// TestAuditor answers each of an auditor's questions with one command, and then lets access expire
// while a colleague shares a tmux server.
func TestAuditor(t *testing.T) {
	t.Parallel()
	lab.Require(t, "tmux", "ssh", "curl")
	f := newTeams(t)
	f.admin.Sh(`set -e; cd /root
fleet operator add audit --role auditor --new audit.key
fleet operator add boss --admin --new boss.key
fleet role put db-admin --may SendCommand --label role=db --approver boss --max-duration 2h
fleet operator add carol --role db-admin --new carol.key
fleet sso put corp --issuer https://login.example.com --client-id fleet --group dbas=db-ops
printf one | fleet param put /db/password --secret
printf one | fleet param put /db/api-key --secret`).OK()
	for _, name := range []string{"audit", "boss", "carol"} {
		f.admin.CopyTo(f.desk, "/root/"+name+".key")
	}
	questions(f)
	tunnels(f)
	expiry(f)
}

func questions(f *teams) {
	f.as("carol", `id=$(fleet access request db-admin --until 1h --reason restore --new jit.key --detach)
fleet approve $id --yes --credential boss.key && until fleet whoami --credential jit.key; do sleep 0.2; done`).OK()
	f.as("jit", "fleet run db1 -- touch /root/by-carol").OK()
	shell := f.desk.Start("fleet", "exec", "db1", "--credential", "/root/jit.key", "--", "sh", "-c", "echo open; sleep 600")
	shell.WaitLog("open")
	f.as("boss", "printf two | fleet param put /db/password --secret && fleet operator add spare --admin --new spare.key").OK()
	f.as("db-team", "fleet param get /db/api-key /db/password").OK()
	f.admin.Sh("cd /root; fleet gateway key create ci --role viewer --until 1h >ci.ini").OK()
	f.admin.Sh("cd /root; openssl req -x509 -newkey ed25519 -nodes -subj /CN=ctl1 -keyout tls.key -out tls.crt").OK()
	f.admin.Start("fleet", "gateway", "serve", "--listen", ":8443", "--tls-cert", "/root/tls.crt", "--tls-key", "/root/tls.key").WaitLog("serving")
	f.admin.CopyTo(f.desk, "/root/ci.ini")
	f.desk.Sh(`sed -n 's/.* = //p' /root/ci.ini | paste -sd: | sed 's/^/user = /' | curl -4 -sk -K - --aws-sigv4 aws:amz:us-east-1:ssm https://ctl1:8443/ \
	-H 'X-Amz-Target: AmazonSSM.GetParameter' -H 'Content-Type: application/x-amz-json-1.1' -d '{"Name":"/db/api-key","WithDecryption":true}'`).OK().Has("AccessDenied")
	waitUntil(f.lab, f.admin, "fleet audit ls --operator ci --kind denial | grep GetSecrets")

	ask := func(line string) lab.Result {
		r := f.as("audit", line).OK()
		f.t.Logf("$ %s\n%s%s", line, r.Stdout, r.Stderr)
		return r
	}
	ask("fleet audit ls --operator carol").Has(`SendCommand .*by-carol on db1 from ` + f.desk.Address()).Has(`StartSession .*db1`)
	ask("fleet session ls --operator carol").Has("db1")
	ask("fleet access check carol StartSession db1").Has(`^yes\n(.*\n)*reason +with their lease carol-db-admin-`)
	ask("fleet access who db1 --account root").Has(`carol .* role db-admin; approved lease carol-`).Has(`dbas@corp +group`).Has(`spare .* all permissions`).
		Has(`helpdesk .* document Restart-App`)
	ask("fleet audit ls --kind read --target /db/password").Has(`\ATIME.*\n.* db-team +GetSecrets +Success .* /db/password.*\n\z`)
	ask("fleet audit ls --operator ci").Has("for client " + f.desk.Address())
	ask("fleet operator rm boss --dry-run --credential boss.key 2>&1").Has("operator spare, which boss created").Has("approver of role +db-admin")
	shell.Stop()
}

func tunnels(f *teams) {
	f.lab.Host("db1").Start("python3", "-u", "-m", "http.server", "--bind", "127.0.0.1", "8000").WaitLog("Serving")
	f.as("boss", `fleet role put db-tunnel --may StartSession --label role=db --tunnel localhost:8000 &&
fleet lease create bi --role db-tunnel --until 1h --new bi.key`).OK()
	f.as("bi", "fleet ssh-config >ssh.config").OK()
	ssh := f.desk.Start("env", "FLEET_CREDENTIAL=/root/bi.key", "ssh", "-F", "/root/ssh.config", "-N", "-L", "9000:localhost:8000", "-L", "9001:localhost:7790", "db1.acme")
	waitUntil(f.lab, f.desk, "curl -sf http://localhost:9000/")
	f.desk.Sh("! curl -s http://localhost:9001/").OK()
	ssh.WaitLog("your roles allow only tunnels to localhost:8000")
	f.as("bi", "! ssh -F ssh.config db1.acme touch /root/intruder && ! scp -F ssh.config ssh.config db1.acme:/root/intruder").OK()
	f.wantFile("/root/intruder")
	f.as("boss", "fleet revoke bi 2>&1").OK()
	ssh.WaitLog("your access has ended")
}

func expiry(f *teams) {
	db := f.lab.Host("db1")
	f.as("boss", "fleet role put db-strict --may StartSession --label role=db --kill-at-expiry").OK()
	open := func(name, role, until string) *lab.Terminal {
		term := f.desk.Terminal()
		f.as("boss", "fleet lease create "+name+" --role "+role+" --until "+until+" --new "+name+".key").OK()
		term.Type("fleet shell db1 --credential /root/" + name + ".key")
		term.Wait(`db1:~#`, time.Minute)
		term.Type("tmux -L " + name + " new-session -d 'sleep 600; : job-" + name + "'")
		waitUntil(f.lab, db, "tmux -L "+name+" has-session")
		return term
	}
	revoked, erin := open("revoked", "db-ops", "1h"), open("erin", "db-ops", "20s")
	f.as("db-team", "echo \"tmux -L erin new-session -d 'sleep 600; : job-colleague'\" | fleet exec db1 -- sh").OK()
	waitUntil(f.lab, db, "pgrep -f 'job-colleagu[e]'")
	strict := open("strict", "db-strict", "20s")
	erin.Wait("your access expires in less than a minute; this session is then hung up", time.Minute)
	strict.Wait("this session is then killed", time.Minute)
	f.as("boss", "fleet revoke revoked 2>&1").OK().Has("ends session .* as root on db1, and kills what it started")
	erin.Wait("this session has ended: .* lease erin expired", time.Minute)
	strict.Wait("this session was ended: .* lease strict expired", time.Minute)
	revoked.Wait("this session was ended: .* was revoked", time.Minute)
	waitUntil(f.lab, f.admin, "fleet session ls --operator erin -o json | grep '\"Ending\": \"expired\"'")
	waitUntil(f.lab, db, "! pgrep -f 'job-(stric[t]|revoke[d])'")
	time.Sleep(2 * time.Second) // allow for the revocation check that follows the host's result report
	db.Sh("pgrep -f 'job-eri[n]' && pgrep -f 'job-colleagu[e]'").OK()
}
