#!/bin/sh
# seed.sh LOCAL: makes the directories with which each journey starts, and two local trees for it to upload:
# /mnt/seed, and /mnt/changes with new versions of some of its files.
chmod 777 "$1"
mkdir "$DATA" "$DATA/anna" "$DATA/reports"
chown anna:anna "$DATA/anna" "$DATA/reports"

write() {
    mkdir -p "$(dirname "$1")"
    printf '%s\n' "$2" >"$1"
}

mkdir /mnt/seed /mnt/changes
cd /mnt/seed
write project/readme.txt 'version 1'
write project/.hidden hidden
write 'project/names/two words.txt' blank
write 'project/names/Größe µ 数.txt' Unicode
write 'project/names/a+b=c&d%20.txt' punctuation
write project/private/salaries.csv anna,1
write project/private/2020/salaries.csv anna,0
write project/team/plan.txt 'plan 1'
write project/contract.txt 'contract 1'
write project/archive/closed.txt closed
write project/table/y=1/part.csv 1,a
write project/table/y=2/part.csv 2,b
write project/inbox/job.txt job
seq 50000 >project/numbers.txt
: >project/empty.txt
for name in a b y z; do write "instrument/$name.csv" "$name"; done

cd /mnt/changes
write project/readme.txt 'version 2, longer'
write project/contract.txt 'contract 2, longer'
write project/private/salaries.csv anna,22
write project/team/plan.txt 'plan 2, longer'
write project/team/notes/new.txt new
write project/archive/closed.txt reopened

find /mnt/seed -exec touch -d '2020-01-02 03:04:06' {} +
find /mnt/changes -exec touch -d '2021-01-02 03:04:06' {} +
chown -R anna:anna /mnt/seed /mnt/changes
