//! The sticky assignor.

use std::collections::BTreeMap;

use klamm_types::SplitMix64;

use super::super::assignor::{Candidate, assign};
use super::*;

/// A member's process, current tasks, and offsets.
type Member = (String, Tasks, BTreeMap<Task, i64>);

fn member(process: &str, current: Tasks, offsets: &[(i32, i64)]) -> Member {
    let offsets = offsets.iter().map(|(partition, offset)| (task(*partition), *offset));
    (process.to_owned(), current, offsets.collect())
}

/// Assigns `count` tasks with state.
fn assigned(count: i32, members: &[Member], standbys: usize) -> Vec<Tasks> {
    let all: Vec<(Task, bool)> = (0..count).map(|partition| (task(partition), true)).collect();
    let members = members.iter().map(|(process, current, offsets)| Candidate { process, current, offsets });
    assign(&all, &members.collect::<Vec<_>>(), standbys)
}

#[test]
fn a_new_member_takes_only_its_share() {
    let members = [
        member("a", tasks(&[0, 2, 4], &[]), &[]),
        member("b", tasks(&[1, 3, 5], &[]), &[]),
        member("c", Tasks::new(), &[]),
    ];
    assert_eq!(assigned(6, &members, 0), [tasks(&[0, 2], &[]), tasks(&[1, 3], &[]), tasks(&[4, 5], &[])]);
}

#[test]
fn the_task_of_a_lost_member_goes_to_its_standby() {
    let members = [member("a", tasks(&[0], &[1]), &[(2, 900)]), member("b", tasks(&[1], &[2]), &[])];
    assert_eq!(assigned(3, &members, 1), [tasks(&[0], &[1, 2]), tasks(&[1, 2], &[0])]);
}

#[test]
fn after_a_restart_tasks_return_to_their_newest_state() {
    let members =
        [member("a", Tasks::new(), &[(0, 5), (1, 80)]), member("b", Tasks::new(), &[(0, 70), (1, 6)])];
    assert_eq!(assigned(2, &members, 0), [tasks(&[1], &[]), tasks(&[0], &[])]);
}

#[test]
fn tasks_without_state_have_no_standbys() {
    let (_, current, offsets) = member("", Tasks::new(), &[]);
    let members = ["a", "b"].map(|process| Candidate { process, current: &current, offsets: &offsets });
    assert_eq!(
        assign(&[(task(0), false), (task(1), true)], &members, 2),
        [tasks(&[0], &[1]), tasks(&[1], &[])]
    );
}

#[test]
fn random_groups_are_complete_and_balanced() {
    for seed in 0..300 {
        let mut random = SplitMix64::new(seed);
        let count = 1 + random.index(30);
        let standbys = random.index(3);
        let mut members: Vec<Member> = Vec::new();
        for _ in 0..8 {
            if members.len() > 1 && random.one_in(3) {
                members.remove(random.index(members.len()));
            } else {
                members.push(member(
                    &random.index(4).to_string(),
                    Tasks::new(),
                    &[(random.below(30) as i32, 1)],
                ));
            }
            let targets = assigned(count as i32, &members, standbys);
            let processes = members.iter().map(|(process, ..)| process).collect::<BTreeSet<_>>().len();
            for task in (0..count as i32).map(task) {
                let holders = members.iter().zip(&targets);
                let roles: Vec<_> =
                    holders.filter_map(|((process, ..), has)| Some((process, *has.get(&task)?))).collect();
                let hosts: BTreeSet<_> = roles.iter().map(|(process, _)| process).collect();
                let active = roles.iter().filter(|(_, role)| *role == Role::Active).count();
                let copies = processes.min(1 + standbys);
                assert_eq!(
                    (active, roles.len(), hosts.len()),
                    (1, copies, copies),
                    "seed {seed}: {targets:?}"
                );
            }
            let active = |tasks: &Tasks| tasks.values().filter(|role| **role == Role::Active).count();
            let most = targets.iter().map(active).max().unwrap();
            assert!(most <= count.div_ceil(members.len()), "seed {seed}: {targets:?}");
            for ((_, current, _), target) in members.iter_mut().zip(targets) {
                *current = target;
            }
        }
    }
}
