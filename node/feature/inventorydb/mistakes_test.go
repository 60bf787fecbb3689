package inventorydb

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
)

// tableOf returns the content of a type. The first line has the attributes, and each further line is a
// row. Values are separated by "|".
func tableOf(lines ...string) inventoryspec.Content {
	c := inventoryspec.Content{Attributes: strings.Split(lines[0], "|")}
	for _, line := range lines[1:] {
		c.Rows = append(c.Rows, strings.Split(line, "|"))
	}
	return c
}

// tell enrolls a host with the label role=web, and stores its report.
func (h *quorumHost) tell(t *testing.T, f *DB, name string, contents map[string]inventoryspec.Content) {
	t.Helper()
	h.enrol(t, name, map[string]string{"role": "web", "tier": "1"})
	list, packed := h.report(t, name, contents)
	testcheck.NoError(t, f.Take(t.Context(), list, packed))
}

// judge runs a query as a compliance rule. verdicts has the hosts that it finds, and then the other
// hosts that are unknown, each after a question mark.
func (h *quorumHost) judge(t *testing.T, f *DB, rule string) (verdicts string, warnings []string) {
	t.Helper()
	q := h.question(rule, "")
	q.ListNodes = true
	r, err := f.Query(t.Context(), q)
	if err != nil {
		t.Fatalf("%s: %v", rule, err)
	}

	var hosts []string
	for _, row := range r.Rows {
		hosts = append(hosts, fmt.Sprint(row[0]))
	}
	slices.Sort(hosts)
	for _, u := range r.Unknown {
		if !slices.Contains(hosts, u.Name) {
			hosts = append(hosts, "?"+u.Name)
		}
	}
	return strings.Join(slices.Compact(hosts), " "), r.Warnings
}

// brokenFleet has the hosts a and b, which both have a failed service, an old package, a full disk, a
// certificate that is about to expire, a file that anyone can write and an old, unencrypted backup.
func brokenFleet(t *testing.T) (*quorumHost, *DB) {
	h := newQuorumHost(t)
	h.now = time.Now() // must match SQLite's datetime('now')
	f, _ := h.start(t)
	tomorrow := h.now.Add(24 * time.Hour).UTC().Format(time.RFC3339)
	for _, name := range []string{"a", "b"} {
		h.tell(t, f, name, map[string]inventoryspec.Content{
			"AWS:Application":         tableOf("Name|Source|Version|Manager", "openssh-server|openssh|9.2|dpkg", "libcups2|cups|2.4.2|dpkg"),
			"AWS:File":                tableOf("Path|InstalledDir|Mode", "/etc/shadow|/etc|0666", "/etc/app/100%.conf|/etc/app|0666"),
			"AWS:InstanceInformation": tableOf("PlatformName|PlatformVersion", "Debian GNU/Linux|11.9"),
			"AWS:Service":             tableOf("Name|Status", "fleet.service|Running", "shop.service|Failed", "data.mount|Failed"),
			"Custom:Backup":           tableOf("AgeHours|Ver|Agent|Tool|Load|Day|Encrypted|Tested", "120|1.9|1.4|1.9.2|0.8|20251201|false|no"),
			"Fleet:FilePattern":       tableOf("Pattern", "/etc/shadow", "/etc/app/*.conf"),
			"Fleet:Certificate":       tableOf("Path|NotAfter", "/etc/ssl/a.pem|"+tomorrow),
			"Fleet:Mount":             tableOf("Path|UsedPercent", "/|97"),
			"Fleet:User":              tableOf("Name|Password", "guest|none"),
		})
	}
	return h, f
}

// Each rule is meant to find both hosts, but cannot. It must say why, and leave no host compliant.
func TestRulesThatCannotMatch(t *testing.T) {
	h, f := brokenFleet(t)

	for rule, wantWarning := range map[string]string{
		"service WHERE name = 'fleet'":                                           "did you mean 'fleet.service'",
		"service WHERE name = 'telnet' AND status = 'running'":                   "did you mean 'telnet.service'",
		"service WHERE status = 'active'":                                        "use one of 'Running'",
		"service s WHERE 'dead' = s.\"Status\"":                                  "is never 'dead'",
		"service WHERE status IN ('active', 'dead')":                             "is never 'dead'",
		"(SELECT * FROM service) WHERE status = 'active'":                        "is never 'active'",
		"service WHERE lower(status) = 'Failed'":                                 "remove lower()",
		"service WHERE name = 'fleet.service' AND name = 'shop.service'":         "cannot be both",
		"certificate WHERE NotAfter < datetime('now', '+4 weeks')":               "not a valid time",
		"certificate WHERE datetime(NotAfter, '-4 weeks') < datetime('now')":     "not a valid time",
		"certificate WHERE NotAfter < 2099-01-31":                                "is not quoted",
		"certificate WHERE NotAfter < '01/31/2099'":                              "is a time",
		"certificate WHERE NotAfter < unixepoch() + 30 * 86400":                  "is a time",
		"certificate WHERE NotAfter = date('now', '+1 day')":                     "time of day",
		"certificate WHERE path = '/opt/shop/tls.pem'":                           "do not search",
		"mount WHERE UsedPercent > '90%'":                                        "is a number",
		"mount WHERE path = '/dev/shm'":                                          "only persistent",
		"file WHERE mode > 644":                                                  "four digits",
		"user WHERE password = ''":                                               "use IS NULL",
		"user WHERE name NOT IN (SELECT Owner FROM file)":                        "add IS NOT NULL",
		"user WHERE shell = NULL":                                                "use IS NULL",
		"application WHERE name LIKE 'openssh*'":                                 "not a wildcard",
		"application WHERE name = 'openssh%'":                                    "no wildcards",
		"instance WHERE PlatformName = 'Debian'":                                 "'Debian GNU/Linux'",
		"instance WHERE PlatformVersion = '11'":                                  "'11.9'",
		"node WHERE labels->>'role' = 'Web'":                                     "did you mean 'web'",
		"node WHERE labels->>'Role' = 'web'":                                     "did you mean 'role'",
		"node WHERE labels->'role' = 'web'":                                      "use labels->>'role'",
		"node WHERE labels->>'tier' < 2":                                         "labels are text",
		"file WHERE path = '/etc/app/*.conf' AND mode <> '0644'":                 "no wildcards",
		"file WHERE name = '%.conf'":                                             "no wildcards",
		"file WHERE InstalledDir = '/etc/app/' AND mode <> '0644'":               "write '/etc/app'",
		"mount WHERE path = '/var/'":                                             "write '/var'",
		"custom_backup WHERE AgeHours > '96'":                                    "remove the quotes",
		"custom_backup WHERE coalesce(AgeHours, 0) > '96'":                       "remove the quotes",
		"custom_backup WHERE Ver < '1.10'":                                       "'1.10' COLLATE DEB",
		"custom_backup WHERE Ver < 1.10":                                         "'1.10' COLLATE DEB",
		"custom_backup WHERE Agent < '1.10'":                                     "'1.10' COLLATE DEB",
		"custom_backup WHERE Tool < 1.12":                                        "'1.12' COLLATE DEB",
		"custom_backup WHERE Encrypted = 'no'":                                   "true or false",
		"custom_backup WHERE Tested = 'false'":                                   "yes or no",
		"custom_backup WHERE AgeHours BETWEEN 480 AND 24":                        "lower bound first",
		"mount WHERE UsedPercent BETWEEN '100' AND '90'":                         "lower bound first",
		"application WHERE version BETWEEN '9.10' AND '9.1'":                     "lower bound first",
		"certificate WHERE NotAfter BETWEEN date('now', '+9 days') AND date()":   "lower bound first",
		"service WHERE name LIKE 'shop' AND status = 'failed'":                   "did you mean 'shop.service'",
		"service WHERE name LIKE 'node_exporter'":                                "did you mean 'node_exporter.service'",
		"service WHERE status LIKE 'dead'":                                       "is never 'dead'",
		"mount WHERE UsedPercent > 90 LIMIT 0":                                   "LIMIT 0",
		"mount WHERE UsedPercent > 90 LIMIT 5 OFFSET 2":                          "LIMIT 5 OFFSET 2",
		"(SELECT node, UsedPercent FROM mount LIMIT 1) WHERE UsedPercent > 99.9": "LIMIT 1",
	} {
		verdicts, warnings := h.judge(t, f, "SELECT node FROM "+rule)

		if verdicts != "?a ?b" || !strings.Contains(strings.Join(warnings, "\n"), wantWarning) {
			t.Errorf("%s: got %q with the warnings %q, want both hosts unknown and %q", rule, verdicts, warnings, wantWarning)
		}
	}
}

// Both hosts violate each rule, but it returns only one. The other must not count as compliant.
func TestRulesThatHideHosts(t *testing.T) {
	h, f := brokenFleet(t)

	for rule, wantWarning := range map[string]string{
		"SELECT node FROM mount WHERE UsedPercent > 90 LIMIT 1;":                     "LIMIT 1",
		"SELECT node, count(*) FROM service WHERE status = 'failed'":                 "without GROUP BY",
		"SELECT node FROM service WHERE status = 'failed' GROUP BY status":           "merges hosts",
		"WITH m AS (SELECT node, max(UsedPercent) AS p FROM mount) SELECT * FROM m ": "without GROUP BY",
	} {
		verdicts, warnings := h.judge(t, f, rule)

		oneUnknown := verdicts == "a ?b" || verdicts == "b ?a"
		if !oneUnknown || !strings.Contains(strings.Join(warnings, "\n"), wantWarning) {
			t.Errorf("%s: got %q with the warnings %q, want one host found, one unknown and %q", rule, verdicts, warnings, wantWarning)
		}
	}
}

// A rule that works despite a mistake keeps its verdicts, and gets a warning.
func TestHarmlessMistakes(t *testing.T) {
	h, f := brokenFleet(t)

	for _, rule := range []string{
		"service WHERE status IN ('stopped', 'dead')",
		"service WHERE status = 'stopped' OR status = 'dead'",
		"service WHERE name = 'fleet.service' AND status NOT IN ('running', 'active')",
		"mount WHERE UsedPercent > 99 LIMIT 100",
	} {
		verdicts, warnings := h.judge(t, f, "SELECT node FROM "+rule)

		if verdicts != "" || len(warnings) != 1 {
			t.Errorf("%s: got %q with the warnings %q, want compliant hosts and one warning", rule, verdicts, warnings)
		}
	}
}

// Each rule names something that no host has. That can be a typing error, but also a host that has yet
// to join or a package that is not installed, so the hosts stay compliant.
func TestAbsentNamesOnlyWarn(t *testing.T) {
	h, f := brokenFleet(t)

	for rule, wantWarning := range map[string]string{
		"service WHERE labels->>'rol' = 'web' AND status = 'failed'":      "no host has the label 'rol'",
		"service WHERE labels->>'rol' != 'db' AND status = 'failed'":      "no host has the label 'rol'",
		"service WHERE labels->>'role' = 'bd' AND status = 'failed'":      "no host has the label role=bd",
		"service s WHERE s.node = 'hots4' AND status = 'failed'":          "no host is named 'hots4'",
		"node WHERE labels->>'rol' = 'web' AND labels->>'backup' IS NULL": "no host has the label 'rol'",
		"application WHERE name = 'cups' AND version < '2.4.11'":          "use Source = 'cups'",
		"application WHERE name = 'openssh' AND version < '9.8'":          "use Source = 'openssh'",
	} {
		verdicts, warnings := h.judge(t, f, "SELECT node FROM "+rule)

		if verdicts != "" || len(warnings) != 1 || !strings.Contains(warnings[0], wantWarning) {
			t.Errorf("%s: got %q with the warnings %q, want compliant hosts and only %q", rule, verdicts, warnings, wantWarning)
		}
	}
}

// Sound rules get no warnings and no unknown hosts, whether or not they find anything.
func TestSoundRules(t *testing.T) {
	h, f := brokenFleet(t)

	for _, rule := range []string{
		"SELECT node FROM application WHERE name = 'telnetd'",
		"SELECT node FROM application WHERE name = 'nginx' AND version < '1.22'",
		"SELECT node FROM service WHERE name = 'telnet.service' OR name = 'data.mount'",
		"SELECT node FROM service WHERE name = 'Spooler' OR name = 'com.apple.ftpd'",
		"SELECT node FROM service WHERE name IN ('fleet', 'local.fleet', 'fleet.service') AND status != 'RUNNING'",
		"SELECT a.node FROM service a JOIN service b USING (node_id) WHERE a.name = 'a.service' AND b.name = 'b.service'",
		"SELECT node FROM (SELECT node, iif(status = 'running', 'active', 'dead') AS status FROM service) WHERE status = 'active'",
		"WITH s(node, status) AS (SELECT node, 'active' FROM service WHERE status = 'running') SELECT node FROM s WHERE status = 'active'",
		"SELECT node FROM service WHERE coalesce(StartType, 'none') = 'none' -- status = 'active' LIMIT 1",
		"SELECT node FROM service WHERE \"name\" = \"DisplayName\" OR DisplayName != ''",
		"SELECT node, count(*) FROM service WHERE status = 'failed' GROUP BY 1 HAVING count(*) > 5",
		"SELECT s.node, count(*) FROM service s GROUP BY name, s.node_id",
		"SELECT node, count(*) OVER (), max(1, 2), (SELECT count(*) FROM mount) FROM service",
		"SELECT node FROM node n WHERE EXISTS (SELECT node FROM mount WHERE node_id = n.node_id LIMIT 1)",
		"WITH top AS (SELECT max(version) AS v FROM application) SELECT node FROM top, application WHERE version < v",
		"SELECT node FROM mount WHERE UsedPercent BETWEEN '90' AND 100 UNION SELECT node FROM user WHERE shell IS NULL",
		"SELECT node FROM certificate WHERE NotAfter < '2027' OR date(NotAfter, '-1 month', 'start of day') = date('now')",
		"SELECT node FROM certificate WHERE julianday(NotAfter) - julianday('now') < 30 OR strftime('%Y', NotAfter, 'utc') = '2020'",
		"SELECT node FROM node WHERE labels->>'role' = 'db' OR labels->>'quarantine' = 'yes' OR lower(labels->>'role') = 'web'",
		"SELECT node FROM node WHERE CAST(labels->>'tier' AS INTEGER) > 1 OR labels->>'role' LIKE 'WEB'",
		"SELECT node FROM instance WHERE PlatformName = 'Ubuntu' OR PlatformVersion < '11'",
		"SELECT node FROM user u WHERE name NOT IN (SELECT Path FROM file WHERE node_id = u.node_id)",
		"SELECT node FROM user WHERE (node, name) NOT IN (SELECT node, Path FROM file)",
		"SELECT node FROM file WHERE path = '/etc/shadow' AND mode != '0640'",
		"SELECT node FROM file WHERE path = '/etc/app/100%.conf' OR InstalledDir = '/etc/app' OR path LIKE '/etc/app/%.conf'",
		"SELECT node FROM file WHERE mode LIKE '___7'",
		"SELECT node FROM mount WHERE path = '/' AND UsedPercent BETWEEN 97 AND 97",
		"SELECT node FROM application WHERE version BETWEEN '9.9' AND '9.10'",
		"SELECT node FROM instance WHERE PlatformVersion BETWEEN '9' AND '10'",
		"SELECT node FROM service WHERE name LIKE 'shop.service' OR name LIKE 'shop_service' OR lower(status) LIKE 'Failed'",
		"SELECT node FROM custom_backup WHERE Load > 0.75 OR Load < 0.10 OR Day < '20260101' OR Ver < 2 OR Tool < '2.0'",
		"SELECT node FROM custom_backup WHERE AgeHours BETWEEN 24 AND 480 AND Ver BETWEEN '1.9' AND '1.10' COLLATE DEB",
		"SELECT node FROM custom_backup WHERE Encrypted IN ('no', 'false') OR Tested = 'yes' OR Tested = 'error'",
		"SELECT node FROM service WHERE node IN ('A', 'b') AND node != 'gone' AND labels->>'role' = 'web'",
		"SELECT node FROM service WHERE labels->>'exempt' IS NOT 'yes' AND labels->>'role' != 'db' AND labels->>'skip' IS NULL",
		"SELECT node FROM service WHERE labels->>'exempt' != 'yes' OR labels->>'exempt' IS NULL",
		"SELECT node FROM node WHERE labels->>'quarantine' = 'yes'",
		"SELECT node FROM custom_backup WHERE AgeHours > 7.5 * 24",
	} {
		verdicts, warnings := h.judge(t, f, rule)

		if strings.Contains(verdicts, "?") || len(warnings) > 0 {
			t.Errorf("%s: got %q with the warnings %q, want no unknown host and no warning", rule, verdicts, warnings)
		}
	}
}

// Outside a rule, LIMIT is no mistake, and a wrong value gets only a warning.
func TestMistakesInQueries(t *testing.T) {
	h, f := brokenFleet(t)

	r, err := h.ask(f, "SELECT node FROM service WHERE status = 'active' LIMIT 1", "")

	testcheck.NoError(t, err)
	if len(r.Warnings) != 1 || len(r.Unknown) > 0 {
		t.Errorf("got the warnings %q and the unknown hosts %v, want one warning and no host", r.Warnings, r.Unknown)
	}
}

// A suggestion must not reveal a value or label of a host that the caller may not read.
func TestSuggestionsStayInScope(t *testing.T) {
	h, f := brokenFleet(t)
	h.enrol(t, "db1", map[string]string{"role": "db", "Secret": "x"})
	list, packed := h.report(t, "db1", map[string]inventoryspec.Content{"AWS:InstanceInformation": tableOf("PlatformName", "Secret Linux")})
	testcheck.NoError(t, f.Take(t.Context(), list, packed))
	web := []fleet.NodeID{fleet.NodeIDOf(h.keys["a"].Public()), fleet.NodeIDOf(h.keys["b"].Public())}
	h.scope = &Scope{Host: func(id fleet.NodeID) bool { return slices.Contains(web, id) }}

	verdicts, warnings := h.judge(t, f, "SELECT node FROM instance WHERE PlatformName = 'Secret' OR labels->>'secret' = 'x' OR node IN ('db1', 'db2')")

	if verdicts != "" || len(warnings) > 0 {
		t.Errorf("got %q with the warnings %q, want neither", verdicts, warnings)
	}
}

// Custom values compare as numbers and booleans with those, and as text with quoted text.
func TestCustomValuesCompareByType(t *testing.T) {
	h := newQuorumHost(t)
	f, _ := h.start(t)
	const attributes = "AgeHours|MaxHours|Encrypted|Load|Serial|Day|Error"
	h.tell(t, f, "bad", map[string]inventoryspec.Content{"Custom:Backup": tableOf(attributes, "120|24|false|10.50|007|2025-12-01|full")})
	h.tell(t, f, "good", map[string]inventoryspec.Content{"Custom:Backup": tableOf(attributes, "3|24|true|9.5|7|2026-12-01|")})

	for _, rule := range []string{
		"custom_backup WHERE AgeHours > 24",
		"custom_backup b WHERE 24 <= b.\"AgeHours\"",
		"custom_backup WHERE AgeHours NOT BETWEEN 0 AND 24",
		"custom_backup WHERE AgeHours > MaxHours",
		"custom_backup WHERE AgeHours > 2 * MaxHours",
		"custom_backup WHERE NOT coalesce(AgeHours, 0) < 24",
		"custom_backup GROUP BY node HAVING min(AgeHours) > 24",
		"(SELECT node, AgeHours AS age FROM custom_backup) WHERE age > 24",
		"(SELECT * FROM custom_backup) WHERE AgeHours > 24",
		"custom_backup WHERE AgeHours = (SELECT max(AgeHours) FROM custom_backup)",
		"custom_backup WHERE Encrypted = false",
		"custom_backup WHERE Encrypted IS NOT TRUE",
		"custom_backup WHERE NOT Encrypted",
		"custom_backup WHERE Load IN (10.5, 11)",
		"custom_backup WHERE Load > '9.10' COLLATE DEB", // as the warning about versions advises

		// These worked as text.
		"custom_backup WHERE Encrypted = 'FALSE'",
		"custom_backup WHERE AgeHours = '120' AND AgeHours = 120",
		"custom_backup WHERE Serial = '007'",
		"custom_backup WHERE Day < '2026'",
		"custom_backup WHERE CAST(AgeHours AS INTEGER) > 24",
		"custom_backup WHERE Error != ''",
		"custom_backup WHERE Error IS NOT NULL AND Error != 12",
	} {
		if verdicts, warnings := h.judge(t, f, "SELECT node FROM "+rule); verdicts != "bad" || len(warnings) > 0 {
			t.Errorf("%s: got %q with the warnings %q, want only the host bad", rule, verdicts, warnings)
		}
	}

	// Results keep the reported text, which the SSM API returns.
	r, err := h.ask(f, "SELECT Serial, Load, Encrypted FROM custom_backup WHERE Serial > 0 ORDER BY AgeHours", "")
	testcheck.NoError(t, err)
	if got, want := fmt.Sprintf("%q", r.Rows), `[["7" "9.5" "true"] ["007" "10.50" "false"]]`; got != want {
		t.Errorf("got the rows %s, want %s", got, want)
	}
}

// A host that lacks the tested attribute, or reports other text in it, has not passed the rule.
func TestMissingCustomValuesAreUnknown(t *testing.T) {
	h := newQuorumHost(t)
	f, _ := h.start(t)
	for name, content := range map[string]inventoryspec.Content{
		"empty":   tableOf("Encrypted"),
		"good":    tableOf("Encrypted", "true"),
		"lacking": tableOf("Other", "1"),
		"text":    tableOf("Encrypted|Version", "no|1.2.3"),
	} {
		h.tell(t, f, name, map[string]inventoryspec.Content{"Custom:Backup": content})
	}

	for condition, want := range map[string]string{
		"Version < 2":                            "text ?good ?lacking",
		"Encrypted = false":                      "?lacking ?text",
		"Encrypted != 'true'":                    "text ?lacking",
		"Encrypted = 'no' OR Encrypted IS NULL":  "lacking text",
		"coalesce(Encrypted, 'true') != 'true' ": "text",
	} {
		if got, _ := h.judge(t, f, "SELECT node FROM custom_backup WHERE "+condition); got != want {
			t.Errorf("%s: got %q, want %q", condition, got, want)
		}
	}
}

// A rule about a file judges only the hosts that look for that file, whether or not they have it.
func TestUnlistedFilesAreUnknown(t *testing.T) {
	h := newQuorumHost(t)
	f, _ := h.start(t)
	const attributes = "Path|Name|InstalledDir|Mode|SHA256"
	none := tableOf(attributes)
	h.tell(t, f, "absent", map[string]inventoryspec.Content{"AWS:File": none, "Fleet:FilePattern": tableOf("Pattern", "/etc/**/*_config")})
	h.tell(t, f, "old", map[string]inventoryspec.Content{"AWS:File": tableOf(attributes, "/etc/ssh/sshd_config|sshd_config|/etc/ssh|0644|")})
	h.tell(t, f, "other", map[string]inventoryspec.Content{"AWS:File": none, "Fleet:FilePattern": tableOf("Pattern", "/srv/*.conf")})
	h.tell(t, f, "untold", map[string]inventoryspec.Content{"AWS:File": none, "Fleet:FilePattern": tableOf("Pattern")})

	for condition, want := range map[string]string{
		"Path = '/etc/ssh/sshd_config' AND Mode != '0644'": "?other ?untold",
		"Name = 'sshd_config' AND Mode != '0644'":          "?other ?untold",
		"InstalledDir = '/etc/ssh' AND Mode != '0644'":     "?other ?untold",
		"Path LIKE '/etc/ssh/%' AND Mode != '0644'":        "?other ?untold",
		"Path = '/etc/ssh/ssh_config'":                     "?old ?other ?untold",
		"Path = '/etc/ssh/sshd_config' AND SHA256 != 'ab'": "?old ?other ?untold", // the file has no checksum
		"Mode = '0777'": "?untold",
	} {
		if got, _ := h.judge(t, f, "SELECT node FROM file WHERE "+condition); got != want {
			t.Errorf("%s: got %q, want %q", condition, got, want)
		}
	}
}
