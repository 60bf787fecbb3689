package cmdenv

// This file tells the user what a slow command is waiting for.

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/spec/nodeset"
)

// QuietFlag returns --quiet for a command that waits for hosts.
func QuietFlag() []cli.Flag {
	return []cli.Flag{Opt.Quiet.Define("do not report which hosts the command is waiting for", "q")}
}

// WhileWaiting prints text at a terminal, unless the returned function is called within e.Patience.
func (e *Env) WhileWaiting(c *cli.Context, text string) (finished func()) {
	if e.Patience == 0 || !e.ErrTTY || Opt.Quiet.Get(c) {
		return func() {}
	}

	printed := make(chan struct{})
	timer := time.AfterFunc(e.Patience, func() {
		defer close(printed)
		e.Say(text)
	})
	return func() {
		if !timer.Stop() {
			<-printed
		}
	}
}

// explainWaits makes every long wait for hosts in c's context print its cause.
func (e *Env) explainWaits(c *cli.Context, api *client.Client) {
	if Opt.Quiet.Get(c) {
		return
	}
	log := &waitLog{env: e, now: api.Time}
	c.Context = run.WithWaitNotices(c.Context, run.WaitNotices{After: e.Patience, Notify: log.notify})
}

// A waitLog explains the first long wait of each command at a terminal. Otherwise, it reports only hosts
// that go offline, once each.
type waitLog struct {
	env *Env
	now func() time.Time // fleet time

	mu        sync.Mutex // guards the fields below
	explained fleet.CommandID
	offline   []string // the hosts that were reported as offline
}

func (l *waitLog) notify(id fleet.CommandID, awaited []run.Awaited) {
	l.mu.Lock()
	defer l.mu.Unlock()

	isFirst := l.env.ErrTTY && l.explained != id
	l.explained = id
	for _, group := range awaited {
		switch {
		case group.Cause == run.CauseOffline:
			l.sayNewlyOffline(group)
		case isFirst:
			l.say(group)
		}
	}
}

func (l *waitLog) sayNewlyOffline(group run.Awaited) {
	group.Names = slices.DeleteFunc(group.Names, func(name string) bool { return slices.Contains(l.offline, name) })
	if len(group.Names) > 0 {
		l.offline = append(l.offline, group.Names...)
		l.say(group)
	}
}

func (l *waitLog) say(group run.Awaited) {
	if l.env.ErrTTY {
		fmt.Fprint(l.env.Err, "\r\x1b[K") // erase a progress line, which is drawn again below the text
	}
	l.env.Say(WaitText(group, l.now()))
}

// WaitText describes a wait, such as "waiting for web2: not reached yet; until 12:02:00 at most (2m)".
func WaitText(group run.Awaited, now time.Time) string {
	hosts := display.Count(group.Count, "host")
	if group.Names != nil {
		hosts = display.Truncate(nodeset.Fold(group.Names), display.MaxHostList)
	}
	text := "waiting for " + hosts + ": " + string(group.Cause)

	left := group.Until.Sub(now)
	if left <= 0 {
		return text
	}
	layout := time.TimeOnly
	if left > 12*time.Hour {
		layout = time.DateTime
	}
	return fmt.Sprintf("%s; until %s at most (%s)", text, group.Until.Format(layout), display.Short(left))
}
