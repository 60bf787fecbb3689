//go:build upgrade

package upgrade

// Work for the samples whose effect depends on the feature level; see raftfsm/history.go. A fleet
// can do it once at each level, so names end with the level.

import (
	"bufio"
	"crypto/sha256"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"fleet/node/feature/oidc/oidctest"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

// exercise does all such work that a feature level supports. It requires a populated fleet.
func (w *world) exercise(level uint32) {
	n := fmt.Sprint(level)
	w.race(n)
	w.deniedRequests()
	if level >= 5 {
		w.changeDefinitions(n)
		w.approve(n)
		w.revokeExpiredLease(n)
		w.logIn(n)
	}
	if level >= 7 {
		w.relabelAtomically(n)
		w.expireParameter(n)
	}
	w.loseHost(level)
}

// race logs entries that Apply rejects. The leader proposes only what passes a dry run, so that takes
// conflicting requests at the same moment.
func (w *world) race(n string) {
	for round := range 3 {
		name := fmt.Sprintf("racer%s-%d", n, round)
		w.atOnce(func(i int) string {
			return fmt.Sprintf("operator add %s --may SendCommand --new %s-%d", name, w.path(name), i)
		})
		w.atOnce(func(int) string { return "operator rm " + name })

		// From level 4, a repeat with the same key succeeds.
		key := identity.KeyFromSeed(sha256.Sum256([]byte(name))).Public().Text()
		w.atOnce(func(int) string { return fmt.Sprintf("operator add %s-again --may SendCommand --key %s", name, key) })
	}
}

// atOnce runs several command lines, of which at least one must succeed. It pauses the voters
// while the clients start.
func (w *world) atOnce(line func(i int) string) {
	signalVoters := func(signal os.Signal) {
		for _, h := range w.hosts[:3] {
			_ = h.cmd.Process.Signal(signal) // one may be stopped
		}
	}

	signalVoters(syscall.SIGSTOP)
	var clients sync.WaitGroup
	errs := make([]error, 6)
	for i := range errs {
		clients.Go(func() { _, errs[i] = w.fleet("previous", strings.Fields(line(i))...) })
	}
	time.Sleep(400 * time.Millisecond) // less than an election timeout
	signalVoters(syscall.SIGCONT)
	clients.Wait()

	if !slices.Contains(errs, nil) {
		w.t.Errorf("no client won the race: %v", errs[0])
	}
}

func (w *world) deniedRequests() {
	for _, line := range []string{"node rm h4 --yes", "operator add intruder --may SendCommand --new " + w.path("intruder")} {
		if _, err := w.fleetAs("runner", "previous", strings.Fields(line)...); err == nil {
			w.t.Errorf("fleet %s succeeded, want a denial", line)
		}
	}
}

// changeDefinitions unpins a document, resumes an association, and moves a label to and from a recorded host.
func (w *world) changeDefinitions(n string) {
	pinned := "pinned" + n
	w.runLines("document put " + w.write(pinned+".yaml", oldDocument))
	w.runLines(
		"document put "+w.write(pinned+".yaml", greetingDocument),
		"document label "+pinned+":1 default",
		"document label "+pinned+" default --remove",
		"state pause kept",
		"state resume kept",
		"node label h2 role=db",
	)

	// From level 6, only those who may change the recording policy may take a host out of it.
	mover := "credential"
	if n == "5" {
		mover = "runner"
	}
	w.runLines("node label h2 role=spare --credential " + w.path(mover))
}

const reviewedRunbook = `schemaVersion: "0.3"
mainSteps:
  - {name: review, action: "aws:approve", inputs: {Approvers: [approver%s]}}
  - {name: work, action: "aws:runCommand", inputs: {DocumentName: AWS-RunShellScript, InstanceIds: [h4], Parameters: {commands: ["true"]}}}
`

// approve has a lease start a runbook, whose command runs after an approval.
func (w *world) approve(n string) {
	approver, runbook := "approver"+n, "reviewed"+n
	starter := "starter" + n + "@ci" // it looks like a person, so the audit trail names its issuer
	w.runLines(
		"operator add "+approver+" --role admin --new "+w.path(approver),
		"lease create "+starter+" --role admin --until 2h --new "+w.path(starter),
		"runbook put "+w.write(runbook+".yaml", fmt.Sprintf(reviewedRunbook, n)),
	)
	id := strings.TrimSpace(string(w.mustFleet("previous", "runbook", "run", runbook, "--detach", "--credential", w.path(starter))))

	w.await("the request for approval", func() bool {
		_, err := w.fleetAs(approver, "previous", "approve", id, "--yes")
		return err == nil
	})
	w.await("the approved run to succeed", func() bool {
		out, _ := w.fleet("previous", "runbook", "history", runbook, "-o", "json")
		return strings.Count(string(out), `"Status": "Success"`) > 0
	})
}

func (w *world) revokeExpiredLease(n string) {
	name := "brief" + n
	w.runLines("lease create " + name + " --role deploy --until 5s --new " + w.path(name))
	time.Sleep(6 * time.Second)

	// The client of 0.3.0 sends no request for an expired lease, but a newer one does.
	cli := "previous"
	if n == "5" {
		cli = w.client("0.4.0")
	}
	w.mustFleet(cli, "lease", "rm", name)
}

// logIn has a person log in with single sign-on and run a command. The login is the context "ssoN".
func (w *world) logIn(n string) {
	provider, name := oidctest.Start(w.t), "sso"+n
	redirect := "http://" + testcheck.FreeAddress(w.t) + "/callback"
	w.runLines(fmt.Sprintf("sso put %s --issuer %s --client-id %s --ca %s --redirect-url %s --proxy none --group staff=admin",
		name, provider.URL, oidctest.ClientID, w.write(name+".pem", provider.Provider().CA), redirect))

	login := w.command("", "previous", "login", "--sso", w.hosts[0].addr, "--provider", name, "--fleet", string(w.cred.Fleet), "--context", name, "--no-browser")
	login.Env = append(login.Env, "FLEET_CREDENTIAL=")
	messages, err := login.StderrPipe()
	check(w.t, err)
	check(w.t, login.Start())

	// Act as the browser.
	var printed []string
	linkPattern := regexp.MustCompile(regexp.QuoteMeta(provider.URL) + `\S*\?\S+`)
	for lines := bufio.NewScanner(messages); lines.Scan(); {
		printed = append(printed, lines.Text())
		if link := linkPattern.FindString(lines.Text()); link != "" {
			answer := provider.Authorize(link, map[string]any{"preferred_username": "alice", "groups": []string{"staff"}})
			response, err := http.Get(redirect + "?" + answer.Encode()) //nolint:noctx // the login ends with the test
			check(w.t, err)
			response.Body.Close()
		}
	}
	if err := login.Wait(); err != nil {
		w.t.Errorf("the login failed: %v: %q", err, printed)
	}

	w.runLines("run h4 --context " + name + " -- true")
}

// relabelAtomically replaces an association and sets a label in one change.
func (w *world) relabelAtomically(n string) {
	const association = "kind: association\nNodes: h4\nDocument: greeting\nParameters: {Who: %s}\n"
	folder := "relabel" + n

	w.write(folder+"/"+folder+".yaml", fmt.Sprintf(association, "first"))
	w.runLines("apply --wait " + w.path(folder))

	w.write(folder+"/"+folder+".yaml", fmt.Sprintf(association, "second"))
	w.write(folder+"/labels.yaml", "kind: labels\nhosts:\n  h4: {"+folder+": done}\n")
	w.runLines("apply --wait " + w.path(folder))
}

// putParameter sends its argument to the gateway of "fleet aws", because only that API sets policies.
const putParameter = `curl -sS --fail-with-body --aws-sigv4 "aws:amz:$AWS_REGION:ssm" --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \
	-H 'X-Amz-Target: AmazonSSM.PutParameter' -H 'Content-Type: application/x-amz-json-1.1' \
	--data "$1" "${AWS_ENDPOINT_URL_SSM:-$AWS_ENDPOINT_URL}/"`

func (w *world) expireParameter(n string) {
	name := "/expiring/" + n
	expiry := time.Now().Add(10 * time.Second).UTC().Format(time.RFC3339)
	policies := fmt.Sprintf(`[{"Type":"Expiration","Version":"1.0","Attributes":{"Timestamp":%q}}]`, expiry)
	request := fmt.Sprintf(`{"Name":%q,"Type":"String","Value":"soon gone","Tier":"Advanced","Policies":%q}`, name, policies)

	if out, err := w.fleet("previous", "aws", "--", "sh", "-c", putParameter, "sh", request); err != nil {
		w.t.Errorf("%s%v", out, err)
	}
	w.await(name+" to expire", func() bool {
		out, err := w.fleet("previous", "param", "ls", "-o", "name")
		return err == nil && !strings.Contains(string(out), name)
	})
}

// loseHost enrolls a host, freezes it, sends it work, and removes it.
func (w *world) loseHost(level uint32) {
	n := fmt.Sprint(level)
	h := &host{w: w, name: "lost" + n, addr: testcheck.FreeAddress(w.t)}
	token := w.joinToken(level)
	w.runLines("join --enroll-only --data-dir " + h.data() + " --node-name " + h.name + " --advertise " + h.addr + " --token-file " + token)
	h.start("previous")
	defer func() {
		_ = h.cmd.Process.Kill()
		<-h.ended
	}()
	w.await(h.name+" to hear from the quorum", h.ready)
	w.runLines("run " + h.name + " -- true")

	// The host never runs again, so the sessions create no account on this machine.
	check(w.t, h.cmd.Process.Signal(syscall.SIGSTOP))
	w.runLines("run --detach " + h.name + " -- true")
	switch {
	case level >= 7:
		w.allocateAccounts(h, n)
	case level >= 5:
		w.runLines("run --detach --user +personal " + h.name + " -- true") // still an ordinary name
	}
	w.runLines("node rm " + h.name + " --yes")
}

// joinToken returns a file with a token for loseHost. A fleet that began with the first release has one
// from a removed operator, because that client left their activations. It works below level 8.
func (w *world) joinToken(level uint32) string {
	const create = "activation create --limit 10 --label role=lost --token-file "

	orphaned := w.path("orphaned.token")
	if level == firstLevel {
		inviter := w.path("inviter")
		w.runLines("operator add inviter --admin --new "+inviter, create+orphaned+" --credential "+inviter, "operator rm inviter")
	}
	if _, err := os.Stat(orphaned); err == nil && level < 8 {
		return orphaned
	}

	token := w.path("lost.token")
	w.runLines(create + token)
	return token
}

// allocateAccounts requests personal sessions for people whose account names depend on the feature level:
// one who has the name of a role's group, one who was added by someone without root, and one who logged in.
func (w *world) allocateAccounts(frozen *host, n string) {
	role, lead, hired := "crew"+n, "lead"+n, "hired"+n
	w.runLines(
		"role put "+role+" --may StartSession --account +personal --group "+role+" --label role=lost",
		"role put "+lead+" --may PutOperator",
		"operator add "+role+" --role "+role+" --new "+w.path(role),
		"operator add "+lead+" --role "+lead+","+role+" --new "+w.path(lead),
		"operator add "+hired+" --role "+role+" --new "+w.path(hired)+" --credential "+w.path(lead),
	)

	for _, person := range [][]string{{"--credential", w.path(role)}, {"--credential", w.path(hired)}, {"--context", "sso" + n}} {
		session := w.command("credential", "previous", "exec", person[0], person[1], "+personal@"+frozen.name, "--", "true")
		check(w.t, session.Start())
		defer func() {
			_ = session.Process.Kill()
			_ = session.Wait()
		}()
	}
	w.await("three sessions on "+frozen.name, func() bool {
		out, _ := w.fleet("previous", "session", "ls", "--host", frozen.name, "-o", "name")
		return len(strings.Fields(string(out))) == 3
	})
}

const waitingRunbook = `schemaVersion: "0.3"
mainSteps: [{name: wait, action: "aws:sleep", inputs: {Duration: PT2H}}]
`

// leaveWorkOpen starts a command and a run that outlast the sample. It lets the command of the
// level before finish, because a host runs only a few at a time.
func (w *world) leaveWorkOpen(level uint32) {
	// A command outlives the agent, so it ends when its file is removed.
	_ = os.Remove(w.path(fmt.Sprint("hold", level-1))) // only an upgraded fleet has one
	hold := w.write(fmt.Sprint("hold", level), "")
	w.t.Cleanup(func() { _ = os.Remove(hold) })
	w.mustFleet("previous", "run", "--detach", "h4", "--", "while test -e "+hold+"; do sleep 5; done")

	if level >= 5 {
		w.runLines("runbook put "+w.write("waiting.yaml", waitingRunbook), "runbook run waiting --detach")
	}
	w.runLines("run h4 -- true") // by now, the others have begun
}
