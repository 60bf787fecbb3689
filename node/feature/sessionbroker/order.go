package sessionbroker

// This file parses the inputs of a session step, which are called its order. Every input is text, even
// a number of seconds.

import (
	"strconv"
	"time"

	"fleet/node/fleet"
)

// order holds the inputs of a session step.
type order struct {
	Key         fleet.PublicKey // the client's session key
	Reason      string
	Idle        time.Duration // timeout without traffic in either direction
	MaxDuration time.Duration
}

// parseOrder reads the resolved inputs of the step.
func parseOrder(inputs map[string]any) (order, error) {
	var o order
	text := map[string]string{}
	for name, v := range inputs {
		s, ok := v.(string)
		if !ok {
			return o, fleet.Errorf(fleet.Invalid, "%.64q must be text", name)
		}
		text[name] = s
	}

	var err error
	o.Key, err = fleet.ParsePublicKey(text["clientKey"])
	if err != nil {
		return o, err
	}
	o.Idle, err = parseSecondsInput(text, "idleTimeout")
	if err != nil {
		return o, err
	}
	o.MaxDuration, err = parseSecondsInput(text, "timeoutSeconds")
	if err != nil {
		return o, err
	}
	o.Reason = text["reason"]
	return o, nil
}

func parseSecondsInput(inputs map[string]string, name string) (time.Duration, error) {
	const maxBits = 20 // about 12 days
	n, err := strconv.ParseUint(inputs[name], 10, maxBits)
	if err != nil || n == 0 {
		return 0, fleet.Errorf(fleet.Invalid, "%s %.20q is not a number of seconds", name, inputs[name])
	}
	return time.Duration(n) * time.Second, nil
}
