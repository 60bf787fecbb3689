package node

// hostServices is the host interface given to parts. Each service has its own state, and
// depends only on those listed above it.
type hostServices struct {
	*system
	*statusReport
	*heartbeats
	*departure
}

func newServices(sys *system) *hostServices {
	h := &hostServices{system: sys}

	h.statusReport = &statusReport{
		system: sys,
	}
	h.heartbeats = &heartbeats{
		system:       sys,
		statusReport: h.statusReport,
	}
	h.departure = &departure{
		system:       sys,
		statusReport: h.statusReport,
	}

	return h
}
