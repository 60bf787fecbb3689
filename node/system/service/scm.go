package service

import (
	"fmt"
	"strconv"
)

// Service control manager constants, from winsvc.h and winerror.h.
const (
	errorServiceSpecific = 1066 // see the service-specific exit code
	errorNeverStarted    = 1077
)

// scmFacts is the status reported by the service control manager.
type scmFacts struct {
	state    uint32
	pid      uint32
	exit     uint32 // Win32 code of the last exit
	specific uint32 // service-specific exit code
}

// scmStates describes the SERVICE_* states, starting with SERVICE_STOPPED.
var scmStates = map[uint32]struct {
	text    string
	running bool // running or starting
}{
	1: {"stopped", false},
	2: {"start pending", true},
	3: {"stop pending", false},
	4: {"running", true},
	5: {"continue pending", true},
	6: {"pause pending", false},
	7: {"paused", false},
}

// describe fills in the state and result of st.
func (f scmFacts) describe(st *Status) {
	s, known := scmStates[f.state]
	if !known {
		s.text = "state " + strconv.FormatUint(uint64(f.state), 10)
	}
	st.State, st.Running = s.text, s.running
	if f.pid != 0 {
		st.State += fmt.Sprintf(" (process %d)", f.pid)
	}
	switch f.exit {
	case 0, errorNeverStarted:
	case errorServiceSpecific:
		st.Result = fmt.Sprintf("exit code %d", f.specific)
	default:
		st.Result = fmt.Sprintf("error %d of Windows", f.exit)
	}
}

// scmArgs are the arguments of the program, as the manager starts it.
func scmArgs(spec Spec, defaultConfig string) []string {
	if spec.Config == defaultConfig {
		return []string{"agent"}
	}
	return []string{"agent", "--config", spec.Config}
}
