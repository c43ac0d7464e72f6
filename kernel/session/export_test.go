package session

// Stall makes the attachment ignore takeovers, like one on a node that is paused.
func (h *Session) Stall() {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	delete(h.s.attached, h.holder.Attachment.Id)
}
