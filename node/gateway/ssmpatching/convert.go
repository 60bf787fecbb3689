package ssmpatching

import "fleet/node/spec/definition"

// CopyOfPredefined returns the name and content of the stored baseline through which a predefined
// one gets patch groups or becomes a default. The content is nil if fleet has no such baseline.
func CopyOfPredefined(name string) (string, *definition.Baseline) {
	for _, b := range predefinedBaselines() {
		if b.name == name {
			return baselineCopyPrefix + name, &b.Baseline
		}
	}
	return "", nil
}
