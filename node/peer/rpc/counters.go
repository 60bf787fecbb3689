package rpc

import gometrics "github.com/hashicorp/go-metrics"

// countCall counts a call that this process has "sent" or "served", for package metrics. The method
// comes from the table, so a peer cannot add series.
func countCall(direction string, m Method) {
	labels := []gometrics.Label{{Name: "direction", Value: direction}, {Name: "method", Value: m.Name}}
	gometrics.IncrCounterWithLabels([]string{"rpc_calls_total"}, 1, labels)
}
