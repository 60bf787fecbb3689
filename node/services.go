package node

// hostServices is the host interface given to parts. Each service has its own state, and
// depends only on those listed above it.
type hostServices struct {
	*system
}

func newServices(sys *system) *hostServices {
	h := &hostServices{system: sys}

	return h
}
