package ports

// Translates the rules of iptables-legacy, which nft cannot list, into those of a ruleset.
//
// The result is never loaded into the kernel. It is only input for packet.trace, which simulates
// the first packet of a connection from a typical client. So a translation need only be right for
// that packet, and many options become a condition that is always true or always false.

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"fleet/node/feature/resource/converge"
	"fleet/node/lib/lazyregexp"
)

// quotedWords matches the words of a line. Double quotes protect spaces.
var quotedWords = lazyregexp.New(`(?:"(?:\\.|[^"\\])*"|\S)+`)

// readLegacy adds the kernel's legacy rules to rs. It starts a program only if there are legacy tables.
func (rs *ruleset) readLegacy(ctx context.Context, s *converge.Step) error {
	for _, family := range []string{"ip", "ip6"} {
		tables, _ := os.ReadFile("/proc/net/" + family + "_tables_names") // absent if the kernel module is not loaded
		if len(tables) == 0 {
			continue
		}

		// Before iptables 1.8, there were only legacy rules, and the program had the shorter name.
		programs := []string{family + "tables-legacy-save", family + "tables-save"}
		i := slices.IndexFunc(programs, func(name string) bool { return s.Host.LookPath(name) != "" })
		if i < 0 {
			fmt.Fprintf(s.Stderr, "%s: legacy rules were not examined, because %s is not installed\n", s.Subject, programs[0])
			continue
		}

		listing, err := s.Read(ctx, programs[i])
		if err != nil {
			return err
		}
		rs.addLegacy(family, listing)
	}
	return nil
}

// addLegacy adds the output of iptables-save, which has lines such as these:
//
//	*filter
//	:INPUT DROP [0:0]
//	-A INPUT -p tcp --dport 22 -j ACCEPT
func (rs *ruleset) addLegacy(family, listing string) {
	table := ""
	for line := range strings.Lines(listing) {
		words := quotedWords.FindAllString(line, -1)
		switch {
		case line[0] == '*':
			table = strings.TrimPrefix(words[0], "*") + " (iptables-legacy)"
		case len(words) < 2 || strings.HasPrefix(table, "nat "):
			// Skip lines such as COMMIT, and the nat table, which does not filter.
		case words[0] == ":INPUT" || words[0] == ":PREROUTING":
			name := strings.TrimPrefix(words[0], ":")
			rs.bases = append(rs.bases, nftObject{
				Family: family,
				Table:  table,
				Name:   name,
				Hook:   strings.ToLower(name),
				Policy: strings.ToLower(words[1]),
			})
		case words[0] == "-A":
			chain := nftName{family, table, words[1]}
			rule := nftObject{Handle: len(rs.rules[chain]) + 1, Expr: legacyRule(family, words[2:])}
			rs.rules[chain] = append(rs.rules[chain], rule)
		}
	}
}

// legacyRule translates the options of one rule into statements as nft -j prints them. For example,
// "-p tcp ! --dport 22 -j DROP" becomes the JSON form of "meta l4proto tcp th dport != 22 drop".
func legacyRule(family string, words []string) (expr []map[string]any) {
	for i := 0; i+1 < len(words); i++ {
		switch option, value := words[i], words[i+1]; {
		case option == "-j" && slices.Contains([]string{"ACCEPT", "DROP", "REJECT", "RETURN"}, value):
			return append(expr, map[string]any{strings.ToLower(value): nil})
		case option == "-j": // a target such as LOG acts like an empty chain
			return append(expr, map[string]any{"jump": map[string]any{"target": value}})
		case option == "-g":
			return append(expr, map[string]any{"goto": map[string]any{"target": value}})
		case option == "--comment", option == "--limit", option == "--limit-burst":
			i++ // ignore the option and its value
		case option == "-m" && value != "socket" && value != "rpfilter":
			// Loading a module tests nothing; the options that follow do. The exceptions are socket
			// and rpfilter, which the next case turns into conditions that are not understood.
			i++
		case option[0] == '-':
			// Any other option is a condition. Its number of values varies, so i does not skip them.
			// The loop ignores those words anyway, because they do not start with a hyphen.
			second := words[min(i+2, len(words)-1)] // a few options take two values
			negated := i > 0 && words[i-1] == "!"
			key, values := legacyMatch(family, option, value, second)
			expr = append(expr, matchStatement(key, values, negated))
		}
	}
	return expr
}

// matchStatement returns a statement that compares a field, such as "ip saddr", with values.
//
// nft has different JSON forms for packet headers ("payload") and for fields such as "ct state".
// The trace reduces all forms to the same two-word key (see selector), so the payload form suffices.
func matchStatement(key string, values []any, negated bool) map[string]any {
	op := "=="
	if negated {
		op = "!="
	}
	header, field, _ := strings.Cut(key, " ")
	left := map[string]any{"payload": map[string]any{"protocol": header, "field": field}}
	return map[string]any{"match": map[string]any{"op": op, "left": left, "right": values}}
}

// constantMatch returns a match that always or never holds. The traced packet always has the state
// "new", so it matches a list with that state, and never matches an empty list.
func constantMatch(matches bool) (key string, values []any) {
	if matches {
		return "ct state", []any{"new"}
	}
	return "ct state", nil
}

// legacyMatch returns the nftables field that an option tests, and the values that match. value
// and second are the two words after the option. key is empty if the option is not understood.
func legacyMatch(family, option, value, second string) (key string, values []any) {
	switch option {
	case "-p":
		return "meta l4proto", []any{value}
	case "-i": // the wildcard eth+ is eth* in nftables
		return "meta iifname", []any{strings.Replace(value, "+", "*", 1)}
	case "-s":
		return family + " saddr", legacyPrefix(value)
	case "-d":
		return family + " daddr", legacyPrefix(value)
	case "--src-range":
		return family + " saddr", legacyRange(value)
	case "--dst-range":
		return family + " daddr", legacyRange(value)
	case "--dport", "--dports", "--ports":
		return "th dport", legacyPorts(value)
	case "--state", "--ctstate":
		return constantMatch(strings.Contains(value, "NEW"))
	case "--dst-type":
		return constantMatch(strings.Contains(value, "LOCAL"))
	case "--tcp-flags":
		// value lists the flags to examine, and second those that must be set. A first packet has only SYN.
		ignoresSYN := second == "NONE" && !strings.Contains(value, "SYN")
		return constantMatch(second == "SYN" || ignoresSYN)
	case "--sport", "--sports": // an ordinary client uses a high port
		return constantMatch(strings.HasSuffix(value, ":65535"))
	case "--rcheck", "--update", "--connlimit-above", "--hashlimit-above", "--mac-source", "--string", "--hex-string":
		return constantMatch(false) // these single out some clients
	case "--match-set":
		if second == "src" { // a set of source addresses also singles out some clients
			return constantMatch(false)
		}
	}
	return "", nil
}

// legacyPorts translates a list such as 22,8000:8080 into the values of a match. The numbers are
// float64, as in decoded JSON.
func legacyPorts(text string) (values []any) {
	for ports := range strings.SplitSeq(text, ",") {
		low, high, _ := strings.Cut(ports, ":")
		first, _ := strconv.Atoi(low)
		last, _ := strconv.Atoi(high) // 0 for a single port
		bounds := []any{float64(first), float64(max(first, last))}
		values = append(values, map[string]any{"range": bounds})
	}
	return values
}

// legacyPrefix translates ADDRESS/BITS into the values of a match.
func legacyPrefix(text string) []any {
	addr, bits, _ := strings.Cut(text, "/")
	prefix := map[string]any{"addr": addr, "len": bits}
	return []any{map[string]any{"prefix": prefix}}
}

// legacyRange translates the addresses FIRST-LAST into the values of a match.
func legacyRange(text string) []any {
	first, last, _ := strings.Cut(text, "-")
	return []any{map[string]any{"range": []any{first, last}}}
}
