package document

import "fleet/node/fleet"

// MarkForHosts adds the capabilities to a command's bound parameters without which a host would
// misread it. It is for clients only, because voters of all releases must derive the same commands.
func MarkForHosts(d *Document, parameters map[string][]string) error {
	r := runResolver(d, parameters, CarriedBy(parameters))
	if _, _, err := r.resolve(); err != nil {
		return err
	}
	if step := r.endings.mixedIn; step != "" {
		return fleet.CodeErrorf(fleet.Invalid, codeParameters, "step %s: mixed line endings: some lines of the script end in CRLF, others in LF", step).
			WithHint(`convert the line endings, for example with dos2unix; to print a CR, use printf '\r'`)
	}

	if r.endings.converted {
		fleet.RequireCapability(parameters, fleet.CanConvertScripts)
	}
	if len(Inspect(d, parameters).Unchecked) > 0 {
		fleet.RequireCapability(parameters, fleet.CanLimitChecks)
	}
	return nil
}
