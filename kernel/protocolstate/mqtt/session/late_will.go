package session

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

var errWillSuperseded = kernel.NewError(kernel.CodePrecondition,
	"the client's node failed, and a later connection has since retained its status on the topic")

// checkLateWill returns errWillSuperseded if a retained will is obsolete. The will of a client whose
// node has failed is due only seconds later. By then the device may be back under another client ID,
// and the will would mark it as offline for as long as it stays connected.
func (m *manager) checkLateWill(t *metacache.Tenant, w *sessionpb.Will) error {
	if !w.Retain || w.LostConnection == 0 {
		return nil
	}
	list, _, err := m.cfg.Retained.Open(t, string(w.Topic)).Next(1, 1, func(int) bool { return true })
	if len(list) == 0 {
		return err
	}
	status := &list[0].Record
	owner := retained.WillOwner(status)
	if owner != 0 && owner != kernel.ConnectionID(w.LostConnection) && status.Timestamp >= w.SetAt {
		return errWillSuperseded
	}
	return nil
}
