//go:build linux

package resource

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/system/process"
)

const domainPassword = `-n s3cret%s\t $HOME "it's"`

// fakeDomainTool is a script that replaces every external program. Files in $STATE set its
// behavior; the messages in the tests are those of realmd 0.17 and adcli 0.9.
const fakeDomainTool = `#!/bin/sh
cd "$STATE"
case "${0##*/} $1" in
"realm list") cat realms ;;
"realm discover") printf 'corp.test\n  required-package: sssd-tools\n  required-package: samba-common-bin\n' ;;
"adcli info") printf '[domain]\ndomain-short = CORP\n' ;;
"adcli testjoin") [ ! -s testjoin ] || { cat testjoin >&2; exit 3; } ;;
"realm join" | "adcli join")
	echo "${0##*/} $*$JOIN_PASSWORD" >>changes
	cat >password
	[ ! -s join ] || { cat join >&2; echo "realm: Couldn't join realm" >&2; exit 1; }
	printf 'corp.test\n  client-software: sssd\n' >realms
	[ -s stale ] || : >testjoin ;;
"systemctl is-active") [ ! -s stopped ] ;;
"systemctl restart") echo "systemctl $*" >>changes; : >stopped ;;
"dpkg-query --show") [ "$4" = sssd-tools ] && [ ! -s uninstalled ] && printf installed ;;
*) exit 99 ;;
esac
`

func TestDomain(t *testing.T) {
	type (
		files  = map[string]string
		inputs = map[string]any
	)
	const (
		member   = "corp.test\n  domain-name: corp.test\n  client-software: sssd\n"
		prefix   = "adcli: couldn't connect to corp.test domain: "
		account  = prefix + "Couldn't authenticate as machine account: WEB1: "
		deleted  = account + "Client 'WEB1$@CORP.TEST' not found in Kerberos database"
		join     = "realm join --verbose --unattended --user=joiner --server-software=active-directory --client-software=sssd --membership-software=adcli "
		rejoin   = "adcli join --domain=corp.test --login-type=user --login-user=joiner --stdin-password --computer-name=WEB1\n"
		restart  = "systemctl restart sssd.service\n"
		joined   = "changed: domain corp.test: join as WEB1"
		advice   = `add the inputs "user" and "password"`
		ok, fail = "success", "failure"
	)
	forAWS := inputs{"user": nil, "password": nil, "directoryId": "d-1234567890", "id": "0.aws:domainJoin"}
	joinedWith := func(testjoin string) files { return files{"realms": member, "testjoin": testjoin} }
	for _, c := range []struct {
		name, host, secret    string
		inputs                inputs // a nil value removes that input
		files                 files
		old, bare             bool
		result, want, changes string
	}{
		{name: "join", result: ok, want: joined, changes: join + "corp.test\n"},
		{name: "as typed", inputs: inputs{"directoryName": " CORP.test. ", "user": `corp\joiner`}, result: ok, want: joined, changes: join + "corp.test\n"},
		{
			name: "all inputs", result: ok, want: "dnsIpAddresses is not applied",
			inputs:  inputs{"directoryOU": "OU=A B", "hostName": "w", "server": "dc1.corp.test", "dnsIpAddresses": []any{"10.0.0.1"}, "directoryId": "d-1"},
			changes: join + "--computer-name=W --computer-ou=OU=A B,DC=corp,DC=test dc1.corp.test\n",
		},
		{name: "keepHostName", inputs: inputs{"hostName": "w", "keepHostName": true}, result: ok, want: joined, changes: join + "corp.test\n"},
		{name: "check", inputs: inputs{"check": "True"}, bare: true, result: ok, want: "would change: domain corp.test: join as WEB1"},
		{name: "joined", files: joinedWith(""), secret: "denied", host: "a-name-that-is-too-long", result: ok, want: "unchanged: "},
		{name: "sssd stopped", files: files{"realms": member, "stopped": "y"}, result: ok, want: "changed: domain corp.test: start sssd", changes: restart},
		{name: "deleted", files: joinedWith(deleted), result: ok, want: "was deleted: rejoin", changes: rejoin + restart},
		{name: "reset", files: joinedWith(account + "Preauthentication failed"), result: ok, want: "was reset: rejoin", changes: rejoin + restart},
		{
			name: "no keytab", files: joinedWith(account + "Pre-authentication failed: Key table file '/etc/krb5.keytab' not found"),
			result: ok, want: "keytab is missing", changes: rejoin + restart,
		},
		{name: "check deleted", files: joinedWith(deleted), inputs: inputs{"check": true}, result: ok, want: "would change: "},
		{name: "rejoin without effect", files: files{"realms": member, "testjoin": deleted, "stale": "y"}, result: fail, want: "does not work", changes: rejoin + restart},
		{name: "clone", files: joinedWith(deleted), host: "web2", result: fail, want: "joined as WEB1, not WEB2"},
		{name: "disabled", files: joinedWith(account + "Client's credentials have been revoked"), result: fail, want: "disabled"},
		{name: "no controller", files: joinedWith(prefix + "Couldn't find usable domain controller to connect to"), result: fail, want: "DNS"},
		{name: "no KDC", files: joinedWith(account + "Cannot contact any KDC for realm 'CORP.TEST'"), result: fail, want: "cannot verify"},
		{name: "clock", files: joinedWith(account + "Clock skew too great"), result: fail, want: "synchronize"},
		{name: "unknown error", files: joinedWith("out of memory"), result: fail, want: "out of memory"},
		{name: "other domain", files: files{"realms": "other.test\n  client-software: sssd\n"}, result: fail, want: "member of other.test"},
		{name: "winbind", files: files{"realms": "corp.test\n  client-software: winbind\n"}, result: fail, want: "joined with winbind"},
		{name: "winbind and sssd", files: files{"realms": "corp.test\n  client-software: winbind\n" + member}, result: ok, want: "unchanged: "},
		{name: "wrong password", files: files{"join": prefix + "Preauthentication failed\n"}, result: fail, want: "wrong password", changes: join + "corp.test\n"},
		{name: "name in use", files: files{"join": "adcli: Insufficient permissions to modify computer account: spn[host/web1] would cause a conflict\n"}, result: fail, want: "another machine account", changes: join + "corp.test\n"},
		{name: "no programs", bare: true, result: fail, want: "missing packages: realmd, adcli, sssd;"},
		{name: "no package", files: files{"uninstalled": "y"}, result: fail, want: "missing packages: sssd-tools;"},
		{name: "server of another domain", inputs: inputs{"directoryName": "other.test", "server": "dc1"}, result: fail, want: "dc1 is not a controller"},
		{name: "user of another domain", inputs: inputs{"user": `OTHER\joiner`}, result: fail, want: "NAME@DNS-DOMAIN"},
		{name: "long name", host: "sixteen-letters1.corp.test", result: fail, want: "limit of 15"},
		{name: "localhost", host: "localhost.localdomain", result: fail, want: "set hostName"},
		{name: "digits", inputs: inputs{"hostName": "w", "hostNameNumAppendDigits": "3"}, result: fail, want: "not supported"},
		{name: "option as domain", inputs: inputs{"directoryName": "--install=/"}, result: fail, want: "input directoryName"},
		{name: "option as server", inputs: inputs{"server": "-v"}, result: fail, want: "input server"},
		{name: "plain OU", inputs: inputs{"directoryOU": "Servers"}, result: fail, want: "distinguished name"},
		{name: "misspelled input", inputs: inputs{"username": "x"}, result: fail, want: `no input "username"`},
		{name: "plain password", inputs: inputs{"password": domainPassword}, result: fail, want: "expected a secret"},
		{name: "empty credentials", inputs: inputs{"user": "", "password": ""}, result: fail, want: "requires the inputs"},
		{name: "no grant", secret: "denied", result: fail, want: "input password: denied"},
		{name: "line break", secret: domainPassword + "\n", result: fail, want: "line break"},
		{name: "for AWS", inputs: forAWS, result: "skipped", want: advice},
		{name: "for AWS, no programs", inputs: forAWS, bare: true, result: "skipped", want: advice},
		{name: "for AWS, no name", inputs: inputs{"user": nil, "password": nil, "directoryName": nil}, result: "skipped", want: advice},
		{name: "for AWS, old schema", inputs: forAWS, old: true, result: fail, want: advice},
		{name: "for AWS, joined", inputs: forAWS, files: joinedWith(""), result: ok, want: "unchanged: "},
		{name: "for AWS, deleted", inputs: forAWS, files: joinedWith(deleted), result: fail, want: "requires the inputs"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			state := files{"realms": "", "changes": "", "password": "", "tool": fakeDomainTool}
			maps.Copy(state, c.files)
			for name, content := range state {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			for _, program := range []string{"realm", "adcli", "sssd", "systemctl", "dpkg-query"} {
				if !c.bare {
					os.Symlink("tool", filepath.Join(dir, program))
				}
			}
			r := newRig(t)
			r.system.path = []string{dir}
			r.system.domain.ReplicationWait = 0
			r.system.domain.HostName = func() (string, error) { return cmp.Or(c.host, "web1.example.com"), nil }

			all := inputs{"directoryName": "corp.test", "user": "joiner", "password": document.SecretMark("/ad/password", 1)}
			maps.Copy(all, c.inputs)
			maps.DeleteFunc(all, func(_ string, v any) bool { return v == nil })
			open := func(string, uint32) (string, error) {
				if c.secret == "denied" {
					return "", errors.New("denied")
				}
				return cmp.Or(c.secret, domainPassword), nil
			}
			var output bytes.Buffer
			task := &runcmd.Task{
				Step:    &document.Step{Action: document.ActionDomainJoin, Inputs: all, Old: c.old},
				Account: process.Account{Own: true}, Env: []string{"PATH=/usr/bin:/bin", "STATE=" + dir}, Stdout: &output, Stderr: &output,
				Start: func(ctx context.Context, spec process.Spec) (exit process.Exit, err error) {
					cmd := exec.CommandContext(ctx, spec.Args[0], spec.Args[1:]...)
					if cmd.Env, _, err = document.OpenSecrets(spec.Env, open); err != nil {
						return exit, err
					}
					cmd.Stderr = spec.Stderr
					cmd.Run()
					return process.Exit{Code: cmd.ProcessState.ExitCode()}, nil
				},
			}
			task.WithSecrets(func(_ context.Context, name string, version uint32) (string, error) { return open(name, version) })
			outcome := r.part().Plugins()[document.ActionDomainJoin].Run(t.Context(), task)

			result, text := fail, output.String()+outcome.Reason
			if outcome.Skipped {
				result = "skipped"
			} else if outcome.State == fleet.Success {
				result = ok
			}
			if result != c.result || !strings.Contains(text, c.want) || strings.Contains(text, "s3cret") {
				t.Errorf("got %s, want %s with %q and no password:\n%s", result, c.result, c.want, text)
			}
			if changes, _ := os.ReadFile(filepath.Join(dir, "changes")); string(changes) != c.changes {
				t.Errorf("ran:\n%swant:\n%s", changes, c.changes)
			}
			if sent, _ := os.ReadFile(filepath.Join(dir, "password")); strings.Contains(c.changes, " join ") && string(sent) != domainPassword {
				t.Errorf("the program read the password %q", sent)
			}
		})
	}
}
