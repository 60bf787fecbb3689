package metrics

import (
	"runtime/metrics"

	"fleet/node/lib/signature"
)

// workCounters measure the work of this process. Unlike its CPU time, they do not depend on the machine.
func workCounters() []Gauge {
	allocated := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(allocated)

	return []Gauge{
		{
			Name:    "fleet_allocated_bytes_total",
			Help:    "Memory that the agent has allocated, including what it has freed since.",
			Value:   float64(allocated[0].Value.Uint64()),
			Counter: true,
		},
		{
			Name:    "fleet_signature_verifications_total",
			Help:    "Signatures that the agent has verified, except in TLS handshakes.",
			Value:   float64(signature.Verifications()),
			Counter: true,
		},
	}
}
