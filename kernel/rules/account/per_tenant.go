package account

import "sync"

// perTenant keeps one T in each Account, so that it ends with its tenant. Connections without an account share one. It is
// safe for concurrent use, and must not be copied.
type perTenant[T any] struct {
	once   sync.Once
	shared *T
}

func (p *perTenant[T]) of(a *Account, create func() *T) *T {
	if a == nil {
		p.once.Do(func() { p.shared = create() })
		return p.shared
	}

	v, ok := a.parts.Load(p)
	if !ok {
		v, _ = a.parts.LoadOrStore(p, create())
	}
	return v.(*T)
}
