package personalaccounts

// This file tells people before their processes are killed, and why. The terminal of a detached tmux
// disappears with it, so their next session on the host repeats the reason.

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/shorten"
	"fleet/node/lib/textlist"
)

const maxNotices = 3 // for each account; the newest are kept

// noticePeriods are the times before a kill at which its owner is warned, the shortest first.
var noticePeriods = []struct {
	left time.Duration
	text string
}{
	{time.Minute, "a minute"},
	{10 * time.Minute, "10 minutes"},
}

// warnOwnersLocked warns about each hold that is about to end, once in each notice period.
func (p *Part) warnOwnersLocked() {
	for _, h := range p.state.Holds {
		if h.Over != "" {
			continue
		}

		at, _ := h.deadline()
		period, within := noticePeriodOf(time.Until(at))
		if period == 0 || period == h.Warned {
			h.Warned = period // a renewal starts over
			continue
		}
		if text := p.warningLocked(h, within); text != "" {
			p.db.tell(h.Grant.Account, text)
			h.Warned = period
		}
	}
}

// noticePeriodOf returns the shortest notice period that has begun, or 0.
func noticePeriodOf(left time.Duration) (time.Duration, string) {
	for _, period := range noticePeriods {
		if left <= period.left {
			return period.left, period.text
		}
	}
	return 0, ""
}

// warningLocked describes what the end of a hold will kill. It returns "" if there is nothing to say.
func (p *Part) warningLocked(h *hold, within string) string {
	at, reason := h.deadline()
	live := p.liveHoldsLocked(h.Grant.Account)

	// Holds that end together must not count on each other, and only the first of them warns.
	twin := live[slices.IndexFunc(live, h.sameAccess)]
	outlasting := slices.DeleteFunc(slices.Clone(live), func(other *hold) bool {
		otherAt, _ := other.deadline()
		return other.sameAccess(h) || !otherAt.After(at)
	})
	lost, anyLost := coveredOnlyBy(h, outlasting)
	if twin != h || !anyLost {
		return ""
	}

	doomed, err := p.db.processes(h.Grant.Account, lost)
	if err != nil {
		return "" // settleLocked reports it
	}

	// An open session warns about its own end.
	isOtherSession := func(other *hold) bool { return other.open && !other.sameAccess(h) }
	if h.open && !hasJobs(doomed) && !slices.ContainsFunc(live, isOtherSession) {
		return ""
	}
	names := namesOf(doomed)
	if names == "" {
		return ""
	}

	effect := fmt.Sprintf("in less than %s, %s will be killed (%s)", within, lost.describe(), names)
	switch {
	case reason == reasonUnconfirmed:
		return effect + ", because this host cannot confirm your access. If your login was suspended, log in again and reconnect"
	case h.Login:
		return effect + ", because your login expires. To keep them, log in again"
	}
	return effect + ", because your access expires. To keep them, get access for longer, and open a session here with it"
}

// announceKillLocked tells the owner of an ended hold which processes are being killed.
func (p *Part) announceKillLocked(h *hold, lost selection, doomed []userProcess) {
	names := namesOf(doomed)
	if names == "" {
		return
	}
	account := h.Grant.Account
	p.log().Info("killing processes of a personal account", "account", account.Name, "programs", names, "reason", h.Over)
	p.db.tell(account, fmt.Sprintf("killing %s (%s): %s", lost.describe(), names, h.Over))

	if p.state.Notices == nil {
		p.state.Notices = map[string][]string{}
	}
	at := time.Now().UTC().Format(time.RFC3339)
	notices := append(p.state.Notices[account.Owner], fmt.Sprintf("at %s, %s were killed (%s): %s", at, lost.describe(), names, h.Over))
	p.state.Notices[account.Owner] = notices[max(0, len(notices)-maxNotices):]
}

func (p *Part) takeNoticesLocked(account fleet.PersonalAccount) []string {
	notices := p.state.Notices[account.Owner]
	delete(p.state.Notices, account.Owner)
	return notices
}

// describe names the selected processes to their owner.
func (s selection) describe() string {
	if s.isEverything() {
		return "your processes on this host"
	}
	return "your processes that depend on the group " + strings.Join(s.groups, " or ")
}

// namesOf lists the programs of processes, other than those that every login has.
func namesOf(processes []userProcess) string {
	const maxName = 32 // a process can choose its name

	var names []string
	for _, one := range processes {
		if !one.implicit {
			names = append(names, shorten.Printable(one.name, maxName))
		}
	}
	return textlist.Abbreviate(names)
}
