package main

import (
	"sync"
	"time"
)

// A lap holds the measurements of one period. All times are in seconds.
type lap struct {
	Writes int `json:"writes"`
	Failed int `json:"failed"`
	// The number of acknowledged writes that were found missing.
	Lost int `json:"lost"`
	// The time from the beginning of the lap to the beginning of the last write that failed.
	LastFailure float64 `json:"last_failure"`
	LastError   string  `json:"last_error"`
	// The longest time for which one client made no progress, by the kind of the client.
	Pauses map[string]float64 `json:"pauses"`

	began   time.Time
	pending sync.WaitGroup
}

type client struct {
	kind         string
	lastProgress time.Time
}

type meter struct {
	mutex   sync.Mutex
	current *lap
	clients []*client
	// The lost writes that no lap has reported yet, including those found between two laps.
	lost int
}

func newMeter() *meter {
	return &meter{current: newLap()}
}

func newLap() *lap {
	return &lap{began: time.Now(), Pauses: map[string]float64{}}
}

// track registers a client, and returns the function that it calls whenever it makes progress.
func (m *meter) track(kind string) func() {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	own := &client{kind: kind}
	m.clients = append(m.clients, own)
	return func() {
		m.mutex.Lock()
		defer m.mutex.Unlock()
		m.current.notePause(own)
		own.lastProgress = time.Now()
	}
}

func (l *lap) notePause(of *client) {
	l.Pauses[of.kind] = max(l.Pauses[of.kind], min(time.Since(of.lastProgress), time.Since(l.began)).Seconds())
}

// beginWrite counts a write in the current lap, and returns the function that records its result.
func (m *meter) beginWrite() func(error) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	own, after := m.current, time.Since(m.current.began).Seconds()
	own.Writes++
	own.pending.Add(1)
	return func(err error) {
		m.mutex.Lock()
		defer m.mutex.Unlock()
		defer own.pending.Done()
		if err == nil {
			return
		}
		if own.Failed++; own.LastFailure <= after {
			own.LastFailure, own.LastError = after, err.Error()
		}
	}
}

func (m *meter) countLost(writes int) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	m.lost += writes
}

// awaitProgress waits until every client has made progress twice, because the first time may end a request from before the call.
// It returns false if that takes longer than the limit.
func (m *meter) awaitProgress(limit time.Duration) bool {
	deadline := time.Now().Add(limit)
	for range 2 {
		began := time.Now()
		poll(func() bool { return m.allProgressedSince(began) || time.Now().After(deadline) })
	}
	return time.Now().Before(deadline)
}

func (m *meter) allProgressedSince(moment time.Time) bool {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	for _, it := range m.clients {
		if it.lastProgress.Before(moment) {
			return false
		}
	}
	return true
}

// lap ends the current lap, and returns it once its writes have ended. The next lap begins only then.
func (m *meter) lap() *lap {
	m.mutex.Lock()
	ended := m.current
	for _, it := range m.clients {
		ended.notePause(it)
	}
	m.current = newLap()
	m.mutex.Unlock()
	ended.pending.Wait()
	m.mutex.Lock()
	defer m.mutex.Unlock()
	m.current, ended.Lost, m.lost = newLap(), m.lost, 0
	return ended
}
