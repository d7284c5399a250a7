"""The quick start of Celery, with Redis as broker and result backend: a task, a group, a chord and a remote command."""

import os
import subprocess
import sys

from celery import Celery, chord, group

PATIENCE = 90  # seconds

app = Celery("tasks", broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])


@app.task
def add(x, y):
    return x + y


@app.task
def total(numbers):
    return sum(numbers)


def main():
    python = [sys.executable, "-B", "-W", "ignore"]  # Celery warns if it runs as root
    command = python + ["-m", "celery", "--quiet", "--app", "tasks", "worker", "--concurrency", "2"]
    here = os.path.dirname(os.path.abspath(__file__))
    worker = subprocess.Popen(command, cwd=here, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    try:
        print("task", add.delay(4, 4).get(PATIENCE))
        print("group", group(add.s(i, i) for i in range(5))().get(PATIENCE))
        print("chord", chord(add.s(i, i) for i in range(10))(total.s()).get(PATIENCE))
        print("ping", [list(reply.values()) for reply in app.control.ping(timeout=PATIENCE, limit=1)])
    finally:
        worker.terminate()
        for line in worker.communicate()[0].splitlines():
            if line and "Warm shutdown" not in line:
                print(line)


if __name__ == "__main__":
    main()
