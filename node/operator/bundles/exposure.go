package bundles

// This file writes and reads the vulnerabilities in evidence.

import (
	"context"
	"encoding/json"
	"os"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/cves"
)

// CVECounts summarizes the vulnerabilities of a room, without those whose risk is accepted.
type CVECounts struct {
	Open      int `json:"Open"`
	Fixable   int `json:"Fixable"`
	Exploited int `json:"Exploited"`

	UnknownHosts int      `json:"UnknownHosts"` // they may have other vulnerabilities
	Warnings     []string `json:"Warnings,omitempty"`
}

// collectExposure returns the fleet's vulnerabilities, both by CVE and by host.
func collectExposure(ctx context.Context, api *client.Client) (*fleet.DescribeExposureResult, error) {
	exposure, err := cves.Exposure(ctx, api, fleet.DescribeExposureRequest{})
	if err != nil {
		return nil, err
	}
	hosts, err := cves.Exposure(ctx, api, fleet.DescribeExposureRequest{ByHost: true})
	if err != nil {
		return nil, err
	}

	exposure.ByHost = hosts.ByHost
	return exposure, nil
}

// readExposure sets r.CVEs from cvesFile.
func (r *Room) readExposure(file *os.File) error {
	var exposure fleet.DescribeExposureResult
	if err := json.NewDecoder(file).Decode(&exposure); err != nil {
		return err
	}

	r.CVEs = &CVECounts{UnknownHosts: len(exposure.Unknown), Warnings: exposure.Warnings}
	for i := range exposure.Vulnerabilities {
		v := &exposure.Vulnerabilities[i]
		if v.Hosts == 0 {
			continue // accepted on every host
		}

		r.CVEs.Open++
		if cves.Fixable(v) {
			r.CVEs.Fixable++
		}
		if v.Exploited {
			r.CVEs.Exploited++
		}
	}
	return nil
}
