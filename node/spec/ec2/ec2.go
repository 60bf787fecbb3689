// Package ec2 presents hosts as the instances of EC2's DescribeInstances, for the gateway and
// for runbooks. It is pure, because every voter must get the same result.
package ec2

import (
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/tagkey"
	"fleet/node/ssm"
)

// Request is the input of DescribeInstances.
type Request struct {
	InstanceIds []string `json:"InstanceIds"`
	Filters     []Filter `json:"Filters"`
	MaxResults  int      `json:"MaxResults"`
	NextToken   string   `json:"NextToken"`
}

// A Host is what the fleet knows about an instance.
type Host struct {
	ID            fleet.NodeID
	Name, Address string
	Labels        map[string]string
	Enrolled      int64  // Unix nanoseconds
	Platform      string // SSM's PlatformType; empty if unknown
	Architecture  string // as in the inventory; empty if unknown

	Online func() bool // called only if the filters on the other fields match
}

// A Reservation has one instance.
type Reservation struct {
	ReservationId string     `json:"ReservationId" xml:"reservationId"`
	OwnerId       string     `json:"OwnerId" xml:"ownerId"`
	Instances     []Instance `json:"Instances" xml:"instancesSet>item"`
}

// Instance omits most fields that fleet has no value for.
type Instance struct {
	InstanceId       string    `json:"InstanceId" xml:"instanceId"`
	State            State     `json:"State" xml:"instanceState"`
	Reason           string    `json:"StateTransitionReason" xml:"reason"`
	LaunchTime       string    `json:"LaunchTime" xml:"launchTime"`
	Placement        Placement `json:"Placement" xml:"placement"`
	Tags             []Tag     `json:"Tags" xml:"tagSet>item"`
	PrivateDnsName   string    `json:"PrivateDnsName" xml:"privateDnsName"`
	PrivateIpAddress string    `json:"PrivateIpAddress,omitempty" xml:"privateIpAddress,omitempty"`
	Platform         string    `json:"Platform,omitempty" xml:"platform,omitempty"`
	PlatformDetails  string    `json:"PlatformDetails,omitempty" xml:"platformDetails,omitempty"`
	Architecture     string    `json:"Architecture,omitempty" xml:"architecture,omitempty"`

	// These are placeholders, because clients such as Prometheus crash without them. Runbooks do not get
	// them: voters of all releases must derive the same JSON.
	ImageId      string `json:"-" xml:"imageId"`
	InstanceType string `json:"-" xml:"instanceType"`
}

// ReportedFields are the fields of Instance whose values the host chooses.
var ReportedFields = []string{"PrivateDnsName", "PrivateIpAddress", "Platform", "PlatformDetails", "Architecture"}

// State is one of EC2's instance states.
type State struct {
	Code int    `json:"Code" xml:"code"`
	Name string `json:"Name" xml:"name"`
}

// An offline host is pending. EC2 has no unknown state, and a client that waits for running or
// stopped must not proceed without evidence.
var running, pending = State{16, "running"}, State{0, "pending"}

// Placement is a placeholder. Clients derive the region from it.
type Placement struct {
	AvailabilityZone string `json:"AvailabilityZone" xml:"availabilityZone"`
}

// Zone returns the availability zone of all hosts.
func Zone(region string) string { return region + "a" }

// Tag is a label.
type Tag struct {
	Key   string `json:"Key" xml:"key"`
	Value string `json:"Value" xml:"value"`
}

var architectures = map[string]string{
	"x86_64":  "x86_64",
	"amd64":   "x86_64",
	"aarch64": "arm64",
	"arm64":   "arm64",
	"i386":    "i386",
	"i686":    "i386",
}

// Describe returns the reservation of a host, if it matches the query.
func (q Query) Describe(h Host, region string) (_ Reservation, matches bool) {
	i := Instance{
		InstanceId:     string(h.ID),
		LaunchTime:     ssm.ISO(h.Enrolled),
		Placement:      Placement{Zone(region)},
		Tags:           []Tag{},
		PrivateDnsName: h.Name,
		Architecture:   architectures[h.Architecture],
		ImageId:        "ami-00000000000000000",
		InstanceType:   "unknown",
	}
	for _, key := range slices.Sorted(maps.Keys(h.Labels)) {
		i.Tags = append(i.Tags, Tag{tagkey.Tag(key), h.Labels[key]})
	}
	if host, _, err := net.SplitHostPort(h.Address); err == nil {
		if ip, err := netip.ParseAddr(host); err == nil {
			i.PrivateIpAddress = ip.String()
		}
	}
	if h.Platform == document.PlatformWindows {
		i.Platform = "windows"
		i.PlatformDetails = "Windows"
	} else if h.Platform != "" {
		i.PlatformDetails = "Linux/UNIX"
	}

	// The filters on the state come last, so that Online is called only for hosts that match the others.
	if !q.matchesExceptState(&i) {
		return Reservation{}, false
	}
	i.State = running
	if !h.Online() {
		i.State = pending
		i.Reason = "The host is offline, so its state is unknown"
	}

	reservation := Reservation{
		ReservationId: "r-" + strings.TrimPrefix(i.InstanceId, "mi-"),
		OwnerId:       ssm.Account,
		Instances:     []Instance{i},
	}
	return reservation, q.matchesState(&i)
}
