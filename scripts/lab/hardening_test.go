//go:build lab && linux

package lab_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// TestHardening scans a host of this machine's system with a CIS profile, by hand and in a window.
func TestHardening(t *testing.T) {
	t.Parallel()
	lab.Require(t, "oscap")
	l := lab.New(t, lab.Options{Hosts: 2, Names: []string{"ctl1", "web1"}, Systemd: true, Disk: 400 << 20})
	l.FoundOf(l.Hosts(), 1)
	p, web1 := &peerPackages{patches: &patches{t: t, lab: l, desk: l.Host("ctl1")}}, l.Host("web1")
	p.desk.WriteFile("/root/ssg-debian12-ds.xml", read(t, lab.Bed(t, "scap"), "ssg-debian12-ds.xml"))
	const scan, results = "hardening scan --node web1 --content /root/ssg-debian12-ds.xml --profile cis_level1_server", "/var/lib/fleet/hardening/cis_level1_server.xml"
	p.fleet(2, scan).Has("do not apply")

	web1.Sh(`printf '\nPackage: linux-base\nStatus: install ok installed\nVersion: 4.9\nArchitecture: all\nMaintainer: Test <test@example.org>\nDescription: test\n' >>/var/lib/dpkg/status`).OK()
	var listed struct {
		Scans []struct {
			Passed, Failed, Manual, NotApplicable int
			ResultSHA256                          string
		}
	}
	if err := json.Unmarshal([]byte(p.fleet(0, scan+" -o json").Stdout), &listed); err != nil || len(listed.Scans) != 1 {
		t.Fatalf("%+v, %v", listed, err)
	}
	s := listed.Scans[0]
	// The reference run is repeated after a timeout, because OpenSCAP 1.3.7 occasionally deadlocks.
	web1.RunIn(slow, "sh", "-c", `for try in 1 2; do
timeout 240 oscap xccdf eval --progress --profile cis_level1_server /var/lib/fleet/hardening/*[0-9a-f][0-9a-f] >reference; [ $? = 124 ] || break
done; cut -d: -f2 reference | sort | uniq -c`).
		Has(fmt.Sprintf(`^ +%d fail\n +%d notapplicable\n +%d notchecked\n +%d pass\n`, s.Failed, s.NotApplicable, s.Manual, s.Passed))
	p.fleet(0, "cp web1:"+results+" /root/results")
	p.desk.Sh("cd /root/results/web1 && sha256sum cis_level1_server.xml && oscap xccdf generate report cis_level1_server.xml >web1.html").OK().Has(s.ResultSHA256)
	p.fleet(2, "compliance").Has(`hardening:cis_level1_server +medium +0 +1 +1`)

	const rule = `fleet query "SELECT Result FROM scap_result WHERE Rule = 'file_permissions_etc_passwd'"`
	p.desk.Sh(rule).OK().Has("pass")
	web1.Sh("chmod 666 /etc/passwd").OK()
	p.desk.Sh(`fleet window put cis --schedule 'cron(0 3 ? * SUN *)' --duration 4h --node web1 --max-errors 100% --document Fleet-HardeningScan \
content=ssg-debian12-ds.xml profile=cis_level1_server`).OK()
	p.fleet(0, "window run cis")
	p.waitOutput(rule, "fail")
	p.fleet(0, "hardening rules --node web1").Has(`file_permissions_etc_passwd +fail`)

	p.desk.Start(strings.Fields("fleet " + scan)...)
	l.Wait("the scan to start", time.Minute, func() bool { return web1.Sh("pgrep -x oscap").Code == 0 })
	web1.Kill()
	web1.StartAgent()
	p.until(p.desk, "fleet hardening ls --node web1", "NON_COMPLIANT .*the last scan was interrupted")
	p.fleet(2, "hardening ls --node web1 --strict")
}

// Two hardened hosts belong to groups with different profiles of real content. web1 passes because a
// tailoring file drops the rules that a lab host cannot meet, and db1 through exceptions. With
// -artifacts, the auditor's report is kept.
func TestHardeningGroups(t *testing.T) {
	t.Parallel()
	bed := lab.Bed(t, "hardened")
	l := lab.New(t, lab.Options{
		Hosts: 3, Names: []string{"ctl1", "web1", "db1"}, Roots: map[string]string{"web1": bed, "db1": bed}, Systemd: true, Disk: 600 << 20,
	})
	l.FoundOf(l.Hosts(), 1)
	desk, web1, db1 := l.Host("ctl1"), l.Host("web1"), l.Host("db1")
	fleet := func(line string) lab.Result { return desk.RunIn(slow, "sh", "-c", "fleet "+line) }
	for _, name := range []string{"ssg-debian12-ds.xml", "ssg-debian13-ds.xml"} {
		desk.WriteFile("/root/"+name, read(t, lab.Bed(t, "scap"), name))
	}

	t.Log("oscap by hand, first to write the tailoring file")
	web1.WriteFile("/root/web.xml", tailoringWithout(notPassed(oscapByHand(web1, "--profile cis_level1_server"))))
	web1.CopyTo(desk, "/root/web.xml")
	byHand := map[string]map[string]string{
		"web1": oscapByHand(web1, "--profile cis_web --tailoring-file web.xml"),
		"db1":  oscapByHand(db1, "--profile anssi_bp28_minimal"),
	}

	t.Log("fleet has the same result for every rule")
	fleet("node label web1 role=web && fleet node label db1 role=db").OK()
	fleet("hardening group put web --label role=web --content ssg-debian13-ds.xml --tailoring web.xml").OK()
	fleet("hardening group put db --label role=db --content ssg-debian13-ds.xml --profile anssi_bp28_minimal").OK()
	t.Log(fleet("hardening scan --all").OK().Has(`web1 +cis_web +COMPLIANT`).Has(`db1 +anssi_bp28_minimal +NON_COMPLIANT`).Stdout)
	for host, want := range byHand {
		rows := fleet(`query -o csv "SELECT Rule || ':' || replace(Result, 'manual', 'notchecked') FROM scap_result WHERE node = '` + host + `'" | sed 1d`)
		if got := ruleResults(rows.OK()); !maps.Equal(got, want) || len(got) < 20 {
			t.Errorf("%s:\ngot  %v\nwant %v", host, got, want)
		}
	}

	t.Log("another release's content changes nothing")
	fleet("hardening scan db1 --content ssg-debian12-ds.xml --profile anssi_bp28_minimal").Want(2).Has("the earlier results are kept")
	fleet("compliance").Want(2)

	t.Log("both groups pass until one exception expires")
	failures := notPassed(byHand["db1"])
	for _, rule := range failures[1:] {
		fleet("hardening exception put " + rule + " --label role=db --until 90d --reason 'The vendor supports no other setting'").OK()
	}
	fleet("hardening ls --strict").Want(2)
	fleet("hardening exception put " + failures[0] + " --label role=db --until 20s --reason 'Until the next change'").OK()
	t.Log(fleet("hardening ls --strict").OK().Stdout, fleet("compliance --strict").OK().Stdout)
	l.Wait("the exception to expire", time.Minute, func() bool { return fleet("hardening ls --strict").Code == 2 })
	fleet("compliance").Want(2).Has(`hardening:anssi_bp28_minimal +medium +0 +1 +0`)

	report := fleet("hardening report").OK().Has("Compliant: 1 of 2 hosts").Has(`\(expired\)`).Stdout
	check(t, os.WriteFile(filepath.Join(t.ArtifactDir(), "hardening.html"), []byte(report), 0o600))
	fleet("cp db1:/var/lib/fleet/hardening/anssi_bp28_minimal.arf results").OK()
	desk.Sh("oscap xccdf generate report results/db1/anssi_bp28_minimal.arf | grep -c 'OVAL test results'").OK()
}

func oscapByHand(h *lab.Host, options string) map[string]string {
	return ruleResults(h.RunIn(slow, "sh", "-c", "oscap xccdf eval --progress "+options+" /srv/ssg-debian13-ds.xml || [ $? = 2 ]").OK())
}

// notPassed returns the rules that make a host non-compliant or unknown.
func notPassed(results map[string]string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(results)), func(rule string) bool {
		return slices.Contains([]string{"pass", "notapplicable", "notchecked"}, results[rule])
	})
}

// tailoringWithout returns a tailoring file with the profile cis_web, which is cis_level1_server without some rules.
func tailoringWithout(rules []string) string {
	var text strings.Builder
	text.WriteString(`<?xml version="1.0" encoding="UTF-8"?>
<Tailoring xmlns="http://checklists.nist.gov/xccdf/1.2" id="xccdf_org.example_tailoring_web">
<version time="2026-01-01T00:00:00">1</version>
<Profile id="xccdf_org.example_profile_cis_web" extends="xccdf_org.ssgproject.content_profile_cis_level1_server">
<title>Web servers</title>
<set-value idref="xccdf_org.ssgproject.content_value_var_accounts_maximum_age_login_defs">400</set-value>
`)
	for _, rule := range rules {
		fmt.Fprintf(&text, "<select idref=\"xccdf_org.ssgproject.content_rule_%s\" selected=\"false\"/>\n", rule)
	}
	return text.String() + "</Profile>\n</Tailoring>\n"
}
