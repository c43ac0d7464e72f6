package definitions

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// settingSections are those of otherSections that an import reads.
var settingSections = []string{"global_parameters", "metadata", "limits"}

// CheckIsDefinitions returns CodeInvalid for a file that is meant for something else: it has an unknown key, and no section
// that an import reads.
func (f *File) CheckIsDefinitions() error {
	unknown := ""
	for _, name := range slices.Sorted(maps.Keys(f.sections)) {
		if slices.Contains(objectSections, name) || slices.Contains(settingSections, name) {
			return nil
		}
		if !slices.Contains(otherSections, name) && !strings.HasPrefix(name, "x-") {
			unknown = name
		}
	}

	if unknown == "" {
		return nil
	}
	return invalid(fmt.Sprintf("the file has no definitions: %q is no section such as queues, exchanges or users", clip(unknown)))
}

// IsEmpty reports whether the file has neither an object nor a setting.
func (f *File) IsEmpty() bool {
	hasContent := func(section string) bool { return !field(f, section).IsZero() }
	hasObjects := func(section string) bool { return field(f, section).Len() > 0 }
	return !slices.ContainsFunc(settingSections, hasContent) && !slices.ContainsFunc(objectSections, hasObjects)
}
