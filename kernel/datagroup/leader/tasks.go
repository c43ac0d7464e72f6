package leader

import (
	"time"

	"github.com/trivium-mq/trivium/storage/background"
)

// RetriedTask describes work of a leader that is repeated within seconds until it succeeds or is no longer needed.
// Its successes need not be reported.
func RetriedTask(name, title string) background.Task {
	return background.Task{
		Name:     name,
		Title:    title,
		Patience: 2 * background.Retried,
		Expiry:   15 * time.Second,
		Advice:   "Check the disk and the log of the node that leads the data group.",
	}
}

var (
	reconcileTask = RetriedTask("declaration", "Declarations cannot be applied")
	splitTask     = RetriedTask("split", "A split cannot be completed")
)

// Tasks returns a reporter for background work on the data group. Its outcomes end with the term.
func (l *Leader) Tasks() *background.Reporter { return l.TenantTasks("") }

// TenantTasks returns a reporter for background work that concerns one tenant in the data group.
func (l *Leader) TenantTasks(tenant string) *background.Reporter {
	var object background.Object
	if !l.location.IsProcess() {
		object = background.DataGroup(l.location.Group)
	}
	object.Tenant = tenant
	return l.host.cfg.Tasks.Reporter(l.ctx, object)
}
