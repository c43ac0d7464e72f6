package statuspb

import (
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/background"
)

// NewRecentRefusals encodes r.
func NewRecentRefusals(r *kernel.RecentRefusals) *RecentRefusals {
	e := &r.Example
	return &RecentRefusals{
		Operation: string(e.Operation),
		Reason:    string(e.Reason),
		Count:     r.Count,
		First:     r.First.UnixMilli(),
		Last:      r.Last.UnixMilli(),
		Tenant:    []byte(e.Tenant),
		User:      []byte(e.User),
		Client:    []byte(e.Client),
		Object:    []byte(e.Object),
		Text:      []byte(e.Text),
		Advice:    []byte(e.Advice),
	}
}

// Kernel decodes m. The operation and the reason may be unknown to this program.
func (m *RecentRefusals) Kernel() kernel.RecentRefusals {
	return kernel.RecentRefusals{
		Count: m.Count,
		First: time.UnixMilli(m.First),
		Last:  time.UnixMilli(m.Last),
		Example: kernel.Refusal{
			Operation: kernel.RefusedOperation(m.Operation),
			Reason:    kernel.RefusalReason(m.Reason),
			Tenant:    string(m.Tenant),
			User:      string(m.User),
			Client:    string(m.Client),
			Object:    string(m.Object),
			Text:      string(m.Text),
			Advice:    string(m.Advice),
		},
	}
}

// NewFailure encodes f, without the durations of its task.
func NewFailure(f *background.Failure) *Failure {
	m := &Failure{
		Task:       f.Task.Name,
		Title:      f.Task.Title,
		Advice:     f.Task.Advice,
		Tenant:     []byte(f.Object.Tenant),
		ObjectType: f.Object.Type,
		Object:     []byte(f.Object.Name),
		Error:      []byte(f.Error),
		Since:      f.Since.UnixMilli(),
	}
	if !f.LastSuccess.IsZero() {
		m.LastSuccess = f.LastSuccess.UnixMilli()
	}
	return m
}

// Background decodes m.
func (m *Failure) Background() background.Failure {
	f := background.Failure{
		Task:   background.Task{Name: m.Task, Title: m.Title, Advice: m.Advice},
		Object: background.Object{Tenant: string(m.Tenant), Type: m.ObjectType, Name: string(m.Object)},
		Error:  string(m.Error),
		Since:  time.UnixMilli(m.Since),
	}
	if m.LastSuccess != 0 {
		f.LastSuccess = time.UnixMilli(m.LastSuccess)
	}
	return f
}
