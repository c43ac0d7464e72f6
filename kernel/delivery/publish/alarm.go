package publish

import (
	"errors"

	"github.com/trivium-mq/trivium/kernel"
)

// admitToTopic is Service.admit for a publish to an MQTT topic. A disk alarm does not block the deletion of a retained
// message, because retained messages may be what fills the disk. Such a publish gets pub.usesReserve.
func (p *Publisher) admitToTopic(pub *publication, r *kernel.Record) error {
	err := p.admit(pub)
	if err == nil || !pub.deletesRetained(r) {
		return err
	}

	isDiskAlarm := !errors.Is(err, ErrNoLease) && !p.s.cfg.Alarms.Load().Memory.On
	// An append that uses the reserve passes those that wait for the end of the alarm; see datagroup/reserve.go.
	keepsOrder := p.lastUsedReserve || p.Settled()
	if !isDiskAlarm || !keepsOrder {
		return err
	}

	pub.usesReserve = true
	return nil
}

// deletesRetained reports whether the publish of r deletes the retained message of its topic.
func (pub *publication) deletesRetained(r *kernel.Record) bool {
	return pub.Retain && len(r.Value) == 0
}

// skipsQueue reports whether an append must not wait for room, because that would come only with the end of a disk alarm.
// The queue of this node for the data group may then be full of publishes that the alarm blocks.
func (app *appender) skipsQueue(a *Append) bool {
	if !a.key.UsesReserve {
		return false
	}
	alarms := app.service.cfg.Alarms.Load()
	return (alarms.Disk.On || alarms.Replicas.On) && !app.service.cfg.Groups.Direct(a.location)
}
