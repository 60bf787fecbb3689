package patch

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
)

// TestAptDifferential generates repositories and compares fleet with apt: every security
// update that apt lists is reported, and dpkg's database changes by exactly the plan.
// FLEET_SEED is the first seed and FLEET_ROUNDS their number.
func TestAptDifferential(t *testing.T) {
	testcheck.Longest(t)
	t.Parallel()
	first, _ := strconv.Atoi(os.Getenv("FLEET_SEED"))
	rounds, _ := strconv.Atoi(os.Getenv("FLEET_ROUNDS"))
	for seed := first; seed < first+cmp.Or(rounds, 2); seed++ {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			h, blocked, fixed := randomAptHost(t, rand.New(rand.NewPCG(uint64(seed), 0)))
			rules := "ApprovalRules: [{}]\nRejectedPatchesAction: BLOCK\nRejectedPatches: [" + strings.Join(blocked, ", ") + "]"
			untouchable := debList + " " + strings.Join(append(blocked, fixed...), " ")
			before, automatic := h.sh(untouchable), h.sh("apt-mark showauto | sed '/^new/d'")
			listed := h.reportsSecurityUpdates(h.scan(rules))
			plan, done := h.patch(debList, Order{Removable: []string{"old*[02468]"}}, rules)
			left := h.reportsSecurityUpdates(done)
			same(t, "blocked, held and pinned packages", h.sh(untouchable), before)
			same(t, "automatic packages", h.sh("apt-mark showauto | sed '/^new/d'"), automatic)
			same(t, "second plan", planned(h.scan(rules)), "")
			h.sh("apt-get check")
			if t.Logf("apt listed %d security updates; %d steps left %d", listed, len(plan.Plan.Steps), left); left >= listed {
				t.Error("nothing was fixed")
			}
		})
	}
}

// reportsSecurityUpdates checks a report against "apt list", which prints the versions of
// a package from the newest down, and returns the number of packages with a security update.
func (h *aptHost) reportsSecurityUpdates(r *patchspec.Report) (n int) {
	for block := range strings.SplitSeq(strings.TrimPrefix(h.sh("apt list --installed --all-versions"), "Listing...\n"), "\n\n") {
		name, _, _ := strings.Cut(block, "/")
		newer, _, _ := strings.Cut(block, "[installed")
		if !strings.Contains(newer[:max(0, strings.LastIndexByte(newer, '\n'))], "-security") {
			continue
		}
		n++
		if !slices.ContainsFunc(r.Patches, func(p patchspec.Patch) bool {
			return p.Name == name+".all" && p.Classification == patchspec.SecurityClass && !p.State.Compliant()
		}) {
			h.t.Errorf("not reported:\n%s\n%s", block, states(r))
		}
	}
	return n
}

func randomAptHost(t *testing.T, random *rand.Rand) (h *aptHost, blocked, fixed []string) {
	ladder := []string{"1.0~rc1-1", "1.0-8", "1.0-9", "1.0-10", "1.0-10+deb12u1", "1.3.1-1", "1.3.dfsg-1", "1:0.9-1", "2:0.1"}
	var installed, main, secure, pruned, vendor []string
	pins, script, base := "", "true", make([]int, 20)
	for i := range base {
		name := fmt.Sprint("p", i)
		base[i] = random.IntN(5)
		installed = append(installed, name+" "+ladder[base[i]])
		relation := ""
		switch other := random.IntN(i + 1); random.IntN(8) {
		case 0, 1:
			relation = fmt.Sprintf("; Depends: p%d (>> %s)", other, ladder[base[other]])
		case 2:
			relation, main = fmt.Sprint("; Recommends: new", i), append(main, fmt.Sprintf("new%d 1", i))
		case 3:
			relation, installed = fmt.Sprintf("; Conflicts: old%d; Replaces: old%[1]d", i), append(installed, fmt.Sprintf("old%d 1", i))
		}
		for _, version := range ladder[base[i]+1:] {
			if suite := []*[]string{&main, &secure, &secure, &pruned, &vendor, nil, nil, nil}[random.IntN(8)]; suite != nil {
				*suite = append(*suite, name+" "+version+relation)
			}
		}
		switch random.IntN(12) {
		case 0:
			pins, fixed = pins+fmt.Sprintf("Package: %s\nPin: version %s\nPin-Priority: 1001\n\n", name, ladder[base[i]]), append(fixed, name)
		case 1:
			pins += fmt.Sprintf("Package: %s\nPin: version %s\nPin-Priority: -1\n\n", name, ladder[5+random.IntN(4)])
		case 2:
			script, fixed = script+"; apt-mark hold "+name, append(fixed, name)
		case 3:
			blocked = append(blocked, name)
		case 4, 5:
			script += "; apt-mark auto " + name
		}
	}
	h = newAptHost(t, append(installed, "idle 1")...)
	h.sh(script)
	h.write("/etc/apt/preferences.d/pins", pins)
	h.security(slices.Concat(secure, pruned)...)
	h.scan("ApprovedPatches: [idle]") // the host sees the versions that are then pruned
	h.security(secure...)
	h.publish("main", "", main...)
	h.publish("vendor", "Origin: Vendor\n", vendor...)
	return h, blocked, append(fixed, "idle")
}
