package loopback

import (
	"net"
	"reflect"
	"testing"

	"fleet/node/devfleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/condition"
	"fleet/node/spec/inventoryspec"
)

func TestConditionOfHosts(t *testing.T) {
	root := inventoryspec.Mount{Path: "/", Options: "rw,errors=remount-ro", UsedPercent: "89", InodePercent: "9"}
	cases := []struct {
		name     string
		mounts   []inventoryspec.Mount // nil if the host has not reported them
		services []inventoryspec.Service
		want     []condition.Problem
		unknown  bool
	}{
		{name: "healthy", mounts: []inventoryspec.Mount{root}, services: []inventoryspec.Service{{Name: "old.service", Status: "Stopped"}}},
		{name: "a DVD", mounts: []inventoryspec.Mount{root, {Path: "/media/dvd", Options: "ro,relatime", UsedPercent: "100"}}},
		{name: "an unmeasured share", mounts: []inventoryspec.Mount{root, {Path: "/home", Options: "rw"}}},
		{name: "no report of its disks", unknown: true},
		{name: "only a share", mounts: []inventoryspec.Mount{{Path: "/home", Options: "rw"}}, unknown: true},
		{
			name:   "nearly full, without options as on Windows",
			mounts: []inventoryspec.Mount{{Path: `C:\`, UsedPercent: "90"}},
			want:   []condition.Problem{{Kind: condition.DiskFull, Title: "Disk nearly full", Cause: `C:\ is 90% full`}},
		},
		{
			name:     "out of inodes, with a failed service",
			mounts:   []inventoryspec.Mount{root, {Path: "/var", Options: "rw", UsedPercent: "12", InodePercent: "100"}},
			services: []inventoryspec.Service{{Name: "exim4.service", Status: "Failed"}},
			want: []condition.Problem{
				{Kind: condition.DiskFull, Title: "Disk full", Cause: "/var uses 100% of its inodes", Severe: true},
				{Kind: condition.ServiceFailed, Title: "1 failed service", Cause: "exim4.service"},
			},
		},
	}

	ctx := t.Context()
	f := startFleet(t, devfleet.Options{Nodes: 3, Quorum: 3, Version: "dev", Starter: noop})
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	testcheck.NoError(t, err)
	defer silent.Close()
	hosts := enrolSimulated(ctx, t, f, len(cases), silent.Addr().String())
	for i, c := range cases {
		hosts[i].more = map[string]inventoryspec.Content{
			"AWS:Service":                 inventoryspec.Rows(c.services),
			inventoryspec.AssociationType: inventoryspec.Rows([]inventoryspec.Association{}),
		}
		if c.mounts != nil {
			hosts[i].more["Fleet:Mount"] = inventoryspec.Rows(c.mounts)
		}
	}
	storeReports(ctx, t, f, hosts)
	recordHeartbeats(f, hosts)

	api := openAdmin(t, f)
	all, err := condition.Read(ctx, api)
	testcheck.NoError(t, err)

	for i, c := range cases {
		got := all[hosts[i].id]
		if got.System != "Debian 12" || !reflect.DeepEqual(got.Problems, c.want) {
			t.Errorf("%s: got %+v, want the problems %+v", c.name, got, c.want)
		}
		if (got.Doubt != "") != c.unknown {
			t.Errorf("%s: the doubt is %q", c.name, got.Doubt)
		}

		alone, err := condition.ProblemsOf(ctx, api, hosts[i].id)
		if err != nil || !reflect.DeepEqual(alone, c.want) {
			t.Errorf("%s, read alone: got %+v and %v, want %+v", c.name, alone, err, c.want)
		}
	}
}
