package systemtest

import (
	"math/rand/v2"
	"slices"
	"time"

	"ringside/resp"
	"ringside/systemtest/history"
)

// The check of plain keys: each register's log, read through a sidecar, against what the clients have noted. A log
// that lacks an acknowledged write shows it as lost, whether the write is gone or the sidecar has read an old copy.

// recoverWithin bounds how long a cluster takes to serve and change again once nothing fails any more.
const recoverWithin = 2 * time.Minute

// checkReachablePlain checks the registers that can be read now, so that a long run ends soon after a violation.
func (p *proof) checkReachablePlain() []history.Violation {
	found, _ := p.checkPlain(rand.IntN(len(p.addrs)), p.plain)
	return found
}

// checkAllPlain reads every register in every way through every sidecar, and checks it each time. The clients
// must have ended, and the cluster must have recovered.
func (p *proof) checkAllPlain() (found []history.Violation) {
	p.t.Helper()
	p.patience = longPatience
	for at := 0; at < len(p.addrs) && len(found) == 0; at++ {
		var reads []plainRequest
		for _, r := range p.plain {
			reads = append(reads, r.reads()...)
		}
		done, err := p.askPlain(dial(p.t, p.addrs[at]), at, reads)
		more, unchecked := p.checkPlain(at, p.plain)
		if err != nil || len(done) < len(reads) || len(unchecked) > 0 {
			p.t.Errorf("sidecar %d has refused %d reads and %d logs of plain keys (%v)",
				at+1, len(reads)-len(done), len(unchecked), err)
		}
		found = append(found, more...)
	}
	return found
}

// checkPlain checks registers through the sidecar with that index, and returns those whose log it did not give.
func (p *proof) checkPlain(at int, registers []*plainRegister) (found []history.Violation, unchecked []*plainRegister) {
	w, err := open(p.addrs[at])
	if err != nil {
		return nil, registers
	}
	defer w.close()
	ops, commands := make([][]history.Op, len(registers)), make([][]string, len(registers))
	for i, r := range registers { // before the logs are read, which then must have all that these saw
		if ops[i], commands[i] = r.noted(), []string{"GETRANGE", r.key, "0", "-1"}; r.tagged { // never from memory
			commands[i] = []string{"LRANGE", r.key, "0", "-1"}
		}
	}
	err = w.send(p.patience, commands...)
	for i, r := range registers {
		var log resp.Value
		if err == nil {
			log, err = w.reply()
		}
		if err != nil || p.failed("plain log", log) {
			unchecked = append(unchecked, r)
			continue
		}
		found = append(found, history.Check(p.registerOf(r.key, log), ops[i])...)
	}
	return found, unchecked
}

// registerOf turns a log, which is a string or a list, into the states that its register went through.
func (p *proof) registerOf(key string, log resp.Value) history.Register {
	var marks []string
	for mark := range slices.Chunk([]byte(log.Text), markWidth) {
		marks = append(marks, string(mark))
	}
	for _, mark := range log.Elems {
		marks = append(marks, mark.Text)
	}
	register := history.Register{Name: key, States: []history.State{{Value: history.Absent}}}
	applied := map[string]bool{}
	for _, mark := range marks {
		if applied[mark] { // clients send no write twice
			p.fault("%s has write %s twice", key, mark)
		}
		applied[mark] = true
		register.States = append(register.States, history.State{Value: valueOfMark(mark), Mark: mark})
	}
	return register
}
