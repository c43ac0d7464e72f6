package problem

import (
	"context"
	"fmt"
	"time"

	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/storage/background"
)

// failures returns the background tasks of a node that are failing.
func failures(n *statuspb.NodeFigures) (list []Problem) {
	for _, m := range n.Failures {
		list = append(list, describeFailure(n.Name, m.Background()))
	}
	return list
}

// ofBackups returns the failure of the scheduled backups, which belong to no node.
func (s *Service) ofBackups(context.Context) (list []Problem) {
	for _, f := range s.broker.Backups.Failures() {
		list = append(list, describeFailure("", f))
	}
	return list
}

func describeFailure(node string, f background.Failure) Problem {
	p := Problem{
		Kind:     Failing,
		Severity: Error,
		Tenant:   f.Object.Tenant,
		Node:     node,
		Name:     f.Task.Name,
		Since:    f.Since,
		Title:    f.Task.Title,
		Object:   Object{ObjectType(f.Object.Type), f.Object.Name},
		Message:  fmt.Sprintf("Last error: %s.", f.Error),
		Advice:   f.Task.Advice,
	}
	if p.Object == (Object{}) && node != "" {
		p.Object = Object{NodeObject, node}
	}
	if !f.LastSuccess.IsZero() {
		p.Message += fmt.Sprintf(" Last success: %s UTC.", f.LastSuccess.UTC().Format(time.DateTime))
	}
	if p.Tenant != "" {
		p.Public = Text{"The broker keeps trying.", askOperator}
	}
	return p
}
