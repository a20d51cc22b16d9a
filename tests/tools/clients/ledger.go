package main

import (
	"encoding/json"
	"log"
	"strconv"
	"strings"
	"sync"
	"time"
)

// A ledger finds acknowledged writes to one object that the answer to a later write lacks.
//
// Each write adds its own annotation, which is named after the time at which the write began. So a write that takes effect very late,
// for example when a frozen proxy resumes, cannot replace the annotation of another.
type ledger struct {
	mutex sync.Mutex
	// The newest acknowledged write, or zero.
	newest int64
	// The annotations of older writes. The next write removes them, so that the object does not grow.
	outdated []string
	// A write has asked to remove annotations that are older than this.
	removedBefore int64
}

type annotated struct {
	Metadata struct {
		// In a patch, nil removes the annotation.
		Annotations map[string]*string `json:"annotations"`
	} `json:"metadata"`
}

// The annotations of this process begin with this prefix. Clients in a pod write to the same objects, and must keep theirs.
var ownPrefix = strconv.FormatInt(time.Now().UnixNano(), 10) + "-"

func annotation(write int64) string {
	return ownPrefix + strconv.FormatInt(write, 10)
}

// begin returns the patch of a write, and the function to call with the patched object. That function returns the number of lost writes.
func (l *ledger) begin(now time.Time) ([]byte, func([]byte) int) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	write, previous := now.UnixNano(), l.newest
	var change annotated
	change.Metadata.Annotations = map[string]*string{annotation(write): new(string)}
	for _, name := range l.outdated {
		change.Metadata.Annotations[name] = nil
	}
	l.removedBefore = previous
	patch, err := json.Marshal(change)
	if err != nil {
		log.Fatal(err)
	}
	return patch, func(body []byte) int { return l.acknowledge(write, previous, body) }
}

// acknowledge records the answer to a write, which must contain the write that was the newest acknowledged one when it began.
func (l *ledger) acknowledge(write, previous int64, body []byte) (lost int) {
	var object annotated
	if err := json.Unmarshal(body, &object); err != nil {
		log.Fatal(err)
	}
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.newest < write {
		l.newest, l.outdated = write, nil
		for name := range object.Metadata.Annotations {
			began, isOwn := strings.CutPrefix(name, ownPrefix)
			if other, err := strconv.ParseInt(began, 10, 64); isOwn && err == nil && other < write {
				l.outdated = append(l.outdated, name)
			}
		}
	}
	// If later writes have overtaken this one, they have checked the previous write and may have removed its annotation.
	if previous == 0 || previous < l.removedBefore || object.Metadata.Annotations[annotation(previous)] != nil {
		return 0
	}
	return 1
}
