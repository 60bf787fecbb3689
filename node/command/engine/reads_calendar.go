package engine

// Change freezes as SSM's change calendars.

import (
	"slices"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
	"fleet/node/ssm"
	"fleet/raftfsm"
)

type calendarRequest struct {
	CalendarNames []string `json:"CalendarNames"`
	AtTime        string   `json:"AtTime"`
}

type calendarState struct {
	State              string `json:"State"`
	AtTime             string `json:"AtTime"`
	NextTransitionTime string `json:"NextTransitionTime,omitempty"`
}

// getCalendarState is CLOSED during any period of the named freezes, whichever windows they cover.
func (r *runbookRun) getCalendarState(req *calendarRequest) (any, error) {
	at := time.Unix(0, r.in.Time)
	if text := strings.TrimSpace(req.AtTime); text != "" {
		var err error
		if at, err = ssm.ParseISO(text); err != nil {
			return nil, fleet.Errorf(fleet.Invalid, "invalid AtTime %.40q: expected a time such as 2026-07-07T00:00:00Z", text)
		}
	}
	if len(req.CalendarNames) == 0 {
		return nil, fleet.Errorf(fleet.Invalid, "CalendarNames is required")
	}

	var periods []fleet.FreezePeriod
	for _, name := range slices.Compact(slices.Sorted(slices.Values(req.CalendarNames))) {
		f, err := r.readableFreeze(document.NameOf(strings.TrimSpace(name)))
		if err != nil {
			return nil, err
		}
		periods = append(periods, f.Periods...)
	}

	result := calendarState{State: "OPEN", AtTime: at.UTC().Format(time.RFC3339)}
	closed, next := window.NextTransition(periods, at)
	if closed {
		result.State = "CLOSED"
	}
	if !next.IsZero() {
		result.NextTransitionTime = next.UTC().Format(time.RFC3339)
	}
	return result, nil
}

func (r *runbookRun) readableFreeze(name string) (*fleet.Freeze, error) {
	if !raftfsm.ReadsFreeze(r.owner, name) {
		return nil, policy.Denied("operator %q may not read change freeze %.140q: that requires Read or %s",
			r.owner.Name, name, policy.SendCommand)
	}
	version := r.Newest(fleet.FreezeType, name)
	if version == nil {
		return nil, fleet.Errorf(fleet.NotFound, "CalendarNames: change freeze %.140q not found: list them with: fleet freeze ls", name)
	}
	return window.ParseFreeze(r.DefinedContent(version.Content))
}
