package ssmdocuments

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/lib/awsjson"
	"fleet/node/spec/window"
	"fleet/node/ssm"
)

const unsupportedCalendar = "UnsupportedCalendarException"

func calendarOperations() []call.Operation {
	return []call.Operation{{
		Name: "GetCalendarState", Serve: call.Handle(getCalendarState),
		Note: "A calendar is a change freeze. " +
			"It is `CLOSED` during its periods, whichever windows it covers; recurring events count up to the `--horizon` of their " +
			"import. " +
			"Imports omit past periods, so for an `AtTime` before the freeze was last stored, the answer is `CLOSED` or an error.",
	}}
}

func getCalendarState(
	ctx context.Context, c *call.Call, req *model.GetCalendarStateRequest,
) (_ *model.GetCalendarStateResponse, err error) {
	if len(req.CalendarNames) == 0 {
		return nil, awsjson.Invalidf("CalendarNames requires at least one name")
	}

	var periods []fleet.FreezePeriod
	var newest fleet.DefinitionView
	for _, name := range req.CalendarNames {
		v, err := objects.Find(ctx, c, objects.Freeze, name)
		if err != nil {
			return nil, err
		}
		f, err := window.ParseFreeze(v.Bytes())
		if err != nil {
			return nil, awsjson.Errorf(unsupportedCalendar, "cannot read the freeze %s: %v", v.Name, err)
		}
		periods = append(periods, f.Periods...)
		if v.Modified >= newest.Modified {
			newest = *v
		}
	}

	at := c.API.Time()
	if req.AtTime != "" {
		if at, err = ssm.ParseISO(req.AtTime); err != nil {
			return nil, awsjson.Invalidf("invalid AtTime %.40q: expected a time such as 2026-07-07T00:00:00Z", req.AtTime)
		}
	}

	result := &model.GetCalendarStateResponse{State: "OPEN", AtTime: at.UTC().Format(time.RFC3339)}
	closed, next := window.NextTransition(periods, at)
	if closed {
		result.State = "CLOSED"
	} else if req.AtTime != "" && at.Unix() < int64(newest.Modified) {
		return nil, awsjson.Errorf(unsupportedCalendar,
			"the state at %s is unknown: the freeze %s was stored later, and can omit earlier periods", result.AtTime, newest.Name)
	}
	if !next.IsZero() {
		result.NextTransitionTime = next.UTC().Format(time.RFC3339)
	}
	return result, nil
}
