// Package automation tests standing work on simulated fleets (node/sim): maintenance windows, runbooks
// and their triggers, associations, and the findings and warnings that they produce.
package automation
