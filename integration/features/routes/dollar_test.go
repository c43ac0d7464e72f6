package routes

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestTemplateMayBeginWithADollarNameButAValueMayNot(t *testing.T) {
	t.Parallel()
	a, producer := guest(t, shared), shared.DialKafka(t)
	births, later, open := harness.Name("births"), harness.Name("later"), harness.Name("open")
	a.route(births, 1, object{"template": "$sparkplug/certificates/{key...}", "retain": true})
	a.route(later, 1, object{"template": "$delayed/1/{key...}"})
	a.route(open, 1, object{"template": "{key...}"})
	_, commands := device(t, shared, later, later+"/#")

	produce(t, producer, record(births, "spBv1.0/a/NBIRTH/b", "birth"), record(later, later+"/1", "soon"),
		record(later, "$SYS/forged", ""), record(open, "$sparkplug/certificates/forged", ""))

	expect(t, commands, later+"/1", "soon")
	a.await(births, "the birth", func(s routeStatus) bool { return s.Routed == 1 })
	_, certificates := device(t, shared, births, "$sparkplug/certificates/#")
	expect(t, certificates, "$sparkplug/certificates/spBv1.0/a/NBIRTH/b", "birth")
	for _, route := range []string{later, open} {
		a.await(route, "a rejection", func(s routeStatus) bool { return s.Rejected == 1 })
	}
}
