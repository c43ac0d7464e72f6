package definitions

import (
	"context"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// leftSections are the sections in which an import can leave differences between the file and the cluster.
var leftSections = []string{
	"vhosts", "parameters", "policies", "trivium_policies", "topics", "queues", "exchanges", "bindings", "topic_bindings",
}

// importWarnings compares a file with the cluster before an import. It returns a warning for each unknown field,
// and for each difference that the import will leave. As in RabbitMQ, an import changes no existing queue, topic
// or exchange, and deletes nothing.
//
// Clients may add bindings, so a binding that only the cluster has is normally not reported. It gets a warning only if
// the import adds another binding between the same objects, or if known has that warning from an earlier import.
func importWarnings(b *Cluster, f *File, known []string) []api.ImportProblem {
	return compareLeftovers(b, f, known).file.warnings
}

// compareLeftovers returns the comparison whose warnings are those of importWarnings.
func compareLeftovers(b *Cluster, f *File, known []string) *Changes {
	c := &Changes{b: b, options: Options{KeepOmitted: true}, file: newDocument()}
	c.file.keeps = func(section string) bool {
		isBindings := section == "bindings" || section == "topic_bindings" // an export chooses between the two
		hasBindings := f.sections["bindings"] != nil || f.sections["topic_bindings"] != nil
		return slices.Contains(leftSections, section) &&
			(f.sections[section] != nil || (isBindings && hasBindings) || section == "vhosts")
	}
	c.file.readFile(f)
	c.readCluster()
	c.findChanges(context.Background()) // no passwords are compared

	added := map[[4]string]bool{} // the ends of the bindings that the import adds
	for _, change := range c.list {
		if change.Action == api.ActionCreate && change.id.kind == bindingKind {
			added[bindingEnds(change.want)] = true
		}

		change.Differences = slices.DeleteFunc(change.Differences,
			func(d api.DefinitionsDifference) bool { return !isLeftByImport(&change, d) })
		if len(change.Differences) > 0 {
			c.file.report(false, change.id.problem("an import leaves it as it is, although the file differs: "+change.Summary()))
		}
	}

	for _, o := range c.cluster.objects {
		if o.kind != bindingKind || c.file.byID[o.objectID] != nil {
			continue
		}
		warning := o.problem("an import leaves it beside the file's binding, which has another key or other arguments")
		if added[bindingEnds(o)] || (len(known) > 0 && slices.Contains(known, warning.String())) {
			c.file.report(false, warning)
		}
	}
	return c
}

func isLeftByImport(change *objectChange, d api.DefinitionsDifference) bool {
	switch change.id.kind {
	case queueKind, topicKind, exchangeKind:
		return true
	case vhostKind: // an empty description or list of tags replaces nothing
		return d.Field != "tracing" && field(change.want.value, d.Field).Len() == 0
	}
	return false
}

// bindingEnds returns the tenant, the source and the destination of a binding.
func bindingEnds(o *object) [4]string {
	v := valueOf[bindingEntry](o)
	return [4]string{v.VHost, v.Source, v.Type, v.Destination}
}

// maxStoredWarnings limits the result of Warnings, which the catalog stores.
const maxStoredWarnings = 20

// Warnings describes the unknown fields of a file in YAML or JSON, and the differences from the cluster that an import
// would leave now. An invalid file has none. ofThisStart holds the warnings of this process's Load, and earlier
// those that the node has stored before.
func Warnings(b *Cluster, text []byte, ofThisStart, earlier []string) (lines []string) {
	f, err := parseFile(text)
	if err != nil {
		return nil
	}

	c := compareLeftovers(b, f, slices.Concat(ofThisStart, earlier))
	all := append(c.stillSkipped(ofThisStart), c.file.warnings...)
	if isBehind(b) {
		all = slices.Insert(all, 0, behindTheCluster)
	}
	if slices.Contains(ofThisStart, editedWithUpgrade.String()) { // no comparison can tell which differences are those edits
		all = slices.Insert(all, 0, editedWithUpgrade)
	}

	for _, warning := range all[:min(len(all), maxStoredWarnings)] {
		lines = append(lines, warning.String())
	}
	if more := len(all) - len(lines); more > 0 {
		lines = append(lines, fmt.Sprintf("%d more warnings are left out", more))
	}
	return lines
}
